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

// status handles the join.status request. It describes the stored record of a rack, and adds
// problems that the record does not hold: sleds (the rack's servers) that lost their state, sleds
// that have not rolled back an expired trial (a network config that was applied provisionally),
// duplicate sled processes, and a subnet shared with another rack.
func (f *function) status(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	doc, err := f.racks.View(ctx, r.IDs[0])
	if err != nil {
		return nil, err
	}
	rack, record := r.IDs[0], doc.Doc.At(f.Now()) // At expires an overdue trial, even if that is not stored yet
	s := machine.Describe(rack, record)
	ctx, cancel := context.WithTimeout(ctx, statusProbeTimeout)
	defer cancel()
	announced := f.readAnnouncements(ctx, record.Concerned()) // current and prospective members
	lost, notRolledBack := f.probeSleds(ctx, record, announced)
	// Lose and Say add a problem to each of the given sleds in the status.
	s.Lose(record, lost)
	s.Say(notRolledBack, "has not rolled back to the confirmed network config yet; if this persists, check the sled's log")
	s.Say(slices.DeleteFunc(record.Concerned(), func(b wire.Baseboard) bool { return announced[b] == nil || !announced[b].Twin }),
		"has a duplicate: two processes announce themselves as this sled; stop one, or correct its --part and --serial")
	if others := f.racksSharingSubnet(ctx, rack, record); len(others) > 0 {
		// Problems are listed per sled, so attach this one to the first sled.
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

// network handles join.network. It returns the network config that the sleds should currently have
// (in force) and its generation (version number), with the config's authentication keys redacted.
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
		case errors.Is(err, machine.ErrMoved): // the record changed in the meantime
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

// statusProbeTimeout limits the search for problems that the record does not hold. On timeout,
// status replies with the problems that it has found so far.
const statusProbeTimeout = time.Second

// probeSleds returns the sleds that have lost their share of the rack's secret (not Whole), and the
// sleds that still use the config of an expired trial (Astray). Muster sends no routine requests to
// a rack that has finished joining, so such sleds show up only in the identities that they
// periodically announce. An announcement may be stale, so probeSleds confirms each suspect with a
// direct request.
func (f *function) probeSleds(ctx context.Context, r *machine.Record, announced map[wire.Baseboard]*wire.Identity) (lost, notRolledBack []wire.Baseboard) {
	// There is nothing to probe before the join has committed shares, or during a reset.
	if len(r.Sleds) == 0 || r.LastCommitted == nil || r.Resetting {
		return nil, nil
	}
	var asks []machine.Ask
	for _, b := range r.Holders() { // the sleds that were given a share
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
