package join

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-json-experiment/json"

	"muster/functions/join/machine"
	"muster/functions/join/rackconfig"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

func (f *function) status(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	doc, err := f.racks.View(ctx, r.IDs[0])
	if err != nil {
		return nil, err
	}
	rack, now := r.IDs[0], doc.Doc.At(f.Now())
	s := machine.Describe(rack, now)
	ctx, cancel := context.WithTimeout(ctx, lossLimit)
	defer cancel()
	said := f.announced(ctx, now.Concerned())
	lost, astray := f.losses(ctx, rack, now, said)
	s.Lose(now, lost)
	s.Say(astray, "is not back on the confirmed network config yet; if it stays so, its log says why")
	s.Say(slices.DeleteFunc(now.Concerned(), func(b wire.Baseboard) bool { return said[b] == nil || !said[b].Twin }),
		"has a twin: two processes announce themselves as this sled; stop one, or correct its --part and --serial")
	if others := f.sharing(ctx, rack, now); len(others) > 0 {
		s.Say(now.Peers[:1], "its rack shares "+now.RackSubnet+" with rack "+strings.Join(others, ", ")+"; reset one, and start it with another rack_subnet")
	}
	return s, nil
}

func (f *function) operation(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	doc, err := f.racks.View(ctx, r.IDs[0])
	if err != nil {
		return nil, err
	}
	return machine.Operation(doc.Doc), nil
}

func (f *function) network(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	rack := r.IDs[0]
	for {
		doc, err := f.racks.View(ctx, rack)
		if err != nil {
			return nil, err
		}
		if !doc.Doc.Exists() {
			return nil, errNotFound(rack)
		}
		doc.Doc = doc.Doc.At(f.Now())
		config, err := f.accepted(ctx, rack, doc.Doc)
		switch {
		case errors.Is(err, machine.ErrMoved) && doc.Doc.Resetting: // and its reset has come that far
			return nil, errNotFound(rack)
		case errors.Is(err, machine.ErrMoved):
			continue
		case err != nil:
			return nil, err
		}
		return wire.RackNetwork{Generation: doc.Doc.InForce(), Config: rackconfig.Redacted(config)}, nil
	}
}

func errNotFound(rack string) error {
	return wire.Errorf(wire.RackNotFound, "nothing is known of rack %s", rack)
}

// A rack whose sleds have all committed asks nothing of them any more once they are set up. Yet one may lose its store, and with
// it its share of the secret. It announces itself when it is back: so who asks for the status is told.

// lossLimit bounds how long is looked for losses: the status is there without them, too.
const lossLimit = time.Second

// losses lists the sleds of a rack that have lost what they had committed, and those that are still on a trial that is over. What an
// announcement says may be a little old, so they are asked.
func (f *function) losses(ctx context.Context, rack string, r *machine.Record, said map[wire.Baseboard]*wire.Identity) (lost, astray []wire.Baseboard) {
	if len(r.Sleds) == 0 || r.LastCommitted == nil || r.Resetting {
		return nil, nil
	}
	var asks []machine.Ask
	for _, b := range r.Holders() {
		if id := said[b]; id != nil && (!r.Whole(id) || r.Astray(id)) {
			asks = append(asks, machine.Ask{To: b, Op: wire.SledIdentity})
		}
	}
	if len(asks) == 0 {
		return nil, nil
	}
	answers, err := f.askAll(ctx, rack, asks)
	if err != nil {
		return nil, nil
	}
	for _, a := range answers {
		switch {
		case a.Identity == nil:
		case !r.Whole(a.Identity):
			lost = append(lost, a.From)
		case r.Astray(a.Identity):
			astray = append(astray, a.From)
		}
	}
	return lost, astray
}

// announced reads what sleds have announced, as far as it can.
func (f *function) announced(ctx context.Context, sleds []wire.Baseboard) map[wire.Baseboard]*wire.Identity {
	ids := make([]*wire.Identity, len(sleds))
	var all sync.WaitGroup
	for i, b := range sleds {
		all.Go(func() {
			rev, err := store.Read(ctx, f.Sleds, wire.SledKey(b))
			var id wire.Identity
			if err == nil && !rev.Absent() && json.Unmarshal(rev.Value, &id) == nil {
				ids[i] = &id
			}
		})
	}
	all.Wait()
	said := map[wire.Baseboard]*wire.Identity{}
	for i, b := range sleds {
		said[b] = ids[i]
	}
	return said
}
