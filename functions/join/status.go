package join

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/functions/join/machine"
	"muster/functions/join/rackconfig"
	"muster/runtime/spec"
	"muster/wire"
)

// probeTimeout limits the wait for a sled in a request that can be answered without it.
const probeTimeout = time.Second

// status handles the join.status request. It describes the stored record of a rack, and adds what
// the record does not hold: the state that the sleds report, and a subnet shared with another rack.
func (f *function) status(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	rack := r.IDs[0]
	record, replies, err := f.observe(ctx, rack)
	if err != nil {
		return nil, err
	}
	s := machine.Describe(rack, record)
	s.Observe(record, replies)
	announced := f.announcements().bySled
	s.AddProblem(slices.DeleteFunc(record.Participants(), func(b wire.Baseboard) bool { return !announced[b].Twin }),
		"has a duplicate: two processes announce themselves as this sled; stop one, or correct its --part and --serial")
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if others := f.racksSharingSubnet(ctx, rack, record); len(others) > 0 {
		// Problems are listed per sled, so attach this one to the first sled.
		s.AddProblem(record.Peers[:1], "its rack shares "+record.RackSubnet+" with rack "+strings.Join(others, ", ")+"; reset one of the racks and start it with another rack_subnet")
	}
	unconfirmed, _ := f.unconfirmedHives(ctx, record, f.announcements().byRack[record.RackID]) // the status is useful without them
	for _, b := range unconfirmed {
		s.AddProblem([]wire.Baseboard{b}, fmt.Sprintf("names the hive %s, which is not labelled because it does not report from this sled; correct the sled's --hive, "+
			"or give the sled the role sled:%s:%s:%[1]s and stop any other hive of that name", announced[b].Hive, b.PartNumber, b.SerialNumber))
	}
	return s, nil
}

// observe reads a rack's record and then asks its sleds for their identities. If they are ahead
// only because the record has changed in between, it starts over.
func (f *function) observe(ctx context.Context, rack string) (*machine.Record, []machine.SledReply, error) {
	var replies []machine.SledReply
	for last := uint64(0); ; {
		view, err := f.racks.View(ctx, rack)
		if err != nil {
			return nil, nil, err
		}
		record := view.Doc.At(f.Now()) // expires an overdue trial, even if that is not stored yet
		if view.Revision != last {
			last, replies = view.Revision, f.probeMembers(ctx, record)
			if record.Behind(replies) != nil {
				continue
			}
		}
		return record, replies, nil
	}
}

// probeMembers requests the identities of the sleds that hold shares. If the time runs out, a
// recent announcement substitutes for a missing reply, so that a busy sled does not count as dead.
func (f *function) probeMembers(ctx context.Context, r *machine.Record) []machine.SledReply {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var holders []wire.Baseboard
	if r.LastCommitted != nil || r.State == machine.Committing {
		holders = r.Participants()
	}
	replies := f.askIdentities(ctx, r, holders)
	for i, a := range replies {
		if last, ok := f.announcements().bySled[a.From]; ok && a.Silent && ctx.Err() != nil && f.Now().Sub(last.receivedAt) <= announcementTTL {
			replies[i] = machine.SledReply{From: a.From, Op: a.Op, Identity: &last.Identity}
		}
	}
	return replies
}

// operation handles join.operation, a coarse summary of the rack's state.
func (f *function) operation(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	doc, err := f.racks.View(ctx, r.IDs[0])
	if err != nil {
		return nil, err
	}
	return machine.Operation(doc.Doc), nil
}

// network handles join.network. It returns the current network config and its generation, with the
// config's authentication keys redacted.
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
		config, err := f.readCurrentConfig(ctx, rack, doc.Doc)
		switch {
		case errors.Is(err, machine.ErrMoved) && doc.Doc.Resetting: // the reset has already deleted the config
			return nil, errNotFound(rack)
		case errors.Is(err, machine.ErrMoved): // the record changed in the meantime
			continue
		case err != nil:
			return nil, err
		}
		return wire.RackNetwork{Generation: doc.Doc.CurrentGeneration(), Config: rackconfig.Redacted(config)}, nil
	}
}

func errNotFound(rack string) error {
	return wire.Errorf(wire.RackNotFound, "rack %s does not exist", rack)
}
