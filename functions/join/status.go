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

// status handles join.status. It describes the rack's record, and adds problems that the record
// does not hold: sleds (servers) that lost their state, sleds that have not rolled back an expired
// network trial, duplicate sled processes, and a subnet shared with another rack.
func (f *function) status(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	doc, err := f.racks.View(ctx, r.IDs[0])
	if err != nil {
		return nil, err
	}
	rack, record := r.IDs[0], doc.Doc.At(f.Now())
	s := machine.Describe(rack, record)
	ctx, cancel := context.WithTimeout(ctx, statusProbeTimeout)
	defer cancel()
	announced := f.readAnnouncements(ctx, record.Concerned())
	lost, notRolledBack := f.probeSleds(ctx, record, announced)
	s.Lose(record, lost)
	s.Say(notRolledBack, "has not rolled back to the confirmed network config yet; if this persists, check the sled's log")
	s.Say(slices.DeleteFunc(record.Concerned(), func(b wire.Baseboard) bool { return announced[b] == nil || !announced[b].Twin }),
		"has a duplicate: two processes announce themselves as this sled; stop one, or correct its --part and --serial")
	if others := f.racksSharingSubnet(ctx, rack, record); len(others) > 0 {
		s.Say(record.Peers[:1], "its rack shares "+record.RackSubnet+" with rack "+strings.Join(others, ", ")+"; reset one of the racks and start it with another rack_subnet")
	}
	return s, nil
}

// operation handles join.operation, a coarse summary of the rack's state.
func (f *function) operation(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	doc, err := f.racks.View(ctx, r.IDs[0])
	if err != nil {
		return nil, err
	}
	return machine.Operation(doc.Doc), nil
}

// network handles join.network, which returns the network config in force with its keys redacted.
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
		config, err := f.readConfigInForce(ctx, rack, doc.Doc)
		switch {
		case errors.Is(err, machine.ErrMoved) && doc.Doc.Resetting: // the reset has already deleted the config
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
	return wire.Errorf(wire.RackNotFound, "rack %s does not exist", rack)
}

// statusProbeTimeout limits the search for additional problems. On timeout, status replies without
// them.
const statusProbeTimeout = time.Second

// probeSleds returns the sleds that have lost their committed share of the rack's secret, and the
// sleds that still use the config of an expired trial. The driver sends no requests to a finished
// rack, so such sleds show up only in their announcements. An announcement may be stale, so
// probeSleds confirms each suspect with a direct request.
func (f *function) probeSleds(ctx context.Context, r *machine.Record, announced map[wire.Baseboard]*wire.Identity) (lost, notRolledBack []wire.Baseboard) {
	if len(r.Sleds) == 0 || r.LastCommitted == nil || r.Resetting {
		return nil, nil
	}
	var asks []machine.Ask
	for _, b := range r.Holders() {
		if id := announced[b]; id != nil && (!r.Whole(id) || r.Astray(id)) {
			asks = append(asks, machine.Ask{To: b, Op: wire.SledIdentity})
		}
	}
	for _, a := range f.sendAll(ctx, asks) {
		switch {
		case a.Identity == nil:
		case !r.Whole(a.Identity):
			lost = append(lost, a.From)
		case r.Astray(a.Identity):
			notRolledBack = append(notRolledBack, a.From)
		}
	}
	return lost, notRolledBack
}

// readAnnouncements returns the identity that each sled last wrote to the sleds bucket. The value
// is nil if the announcement is missing or cannot be read.
func (f *function) readAnnouncements(ctx context.Context, sleds []wire.Baseboard) map[wire.Baseboard]*wire.Identity {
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
	bySled := map[wire.Baseboard]*wire.Identity{}
	for i, b := range sleds {
		bySled[b] = ids[i]
	}
	return bySled
}
