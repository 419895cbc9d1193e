package join

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"muster/functions/join/machine"
	"muster/wire"
)

// This file queries the sleds for their state, which after a restore may be ahead of the records.

// announced is an immutable snapshot of the sleds' recent announcements. It only selects the sleds
// to ask, because it may lag behind them.
type announced struct {
	bySled map[wire.Baseboard]announcement
	byRack map[string][]wire.Identity // by rack ID
}

func (f *function) announcements() *announced { return cmp.Or(f.announced.Load(), &announced{}) }

// claimants returns the sleds that announce the given rack ID.
func (f *function) claimants(rackID string) (all []wire.Baseboard) {
	for _, id := range f.announcements().byRack[rackID] {
		all = append(all, id.Baseboard)
	}
	return all
}

// announcedAhead returns the sleds whose announcements are ahead of r. They need not be in r.
func (f *function) announcedAhead(r *machine.Record) (all []wire.Baseboard) {
	for _, id := range f.announcements().byRack[r.RackID] {
		if r.Behind([]machine.SledReply{{Identity: &id}}) != nil {
			all = append(all, id.Baseboard)
		}
	}
	return all
}

// askIdentities requests the identities of the given sleds, and of those that seem ahead of r.
func (f *function) askIdentities(ctx context.Context, r *machine.Record, sleds []wire.Baseboard) []machine.SledReply {
	// SledAsker adds the sled's clock, which shows that it supports trials.
	return f.sendAll(ctx, machine.Each(distinct(sleds, f.announcedAhead(r)), wire.SledIdentity, wire.SledAsker{}))
}

// checkCurrent returns a RecordBehind error if the replies, which were requested for base, are ahead
// of the record. It returns machine.ErrMoved if they are only ahead of base.
func (f *function) checkCurrent(ctx context.Context, rack string, base *machine.Record, replies []machine.SledReply) error {
	if base.Behind(replies) == nil {
		return nil
	}
	current, err := f.racks.View(ctx, rack)
	if err != nil {
		return err
	}
	return cmp.Or(current.Doc.Behind(replies), machine.ErrMoved)
}

// distinct returns the sleds of all lists, sorted and without repeats.
func distinct(lists ...[]wire.Baseboard) []wire.Baseboard {
	return slices.Compact(slices.SortedFunc(slices.Values(slices.Concat(lists...)), wire.Baseboard.Compare))
}

// adviseAdopt adds the remedy to a RecordBehind error, and returns any other error unchanged.
func adviseAdopt(rack string, err error) error {
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.RecordBehind {
		e.Message += "; to catch up: muster join adopt " + rack
	}
	return err
}

// findUnrecorded returns the racks of which sleds have committed an epoch, but which have no record.
func (f *function) findUnrecorded(ctx context.Context) ([]wire.UnrecordedRack, error) {
	// The records are read after the announcements, so that they include a rack that has just started.
	byRack := maps.Clone(f.announcements().byRack)
	if len(byRack) == 0 {
		return nil, nil
	}
	recorded, err := f.readRacks(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, r := range recorded {
		delete(byRack, r.RackID)
	}
	var suspects []wire.Baseboard
	for id := range byRack {
		suspects = append(suspects, f.claimants(id)...)
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	sleds := map[string][]wire.Baseboard{}
	for _, a := range f.sendAll(ctx, machine.Each(distinct(suspects), wire.SledIdentity, nil)) {
		// The ID is shown in commands, so it must be a plain name.
		if id := a.Identity; id != nil && id.CommittedEpoch != nil && id.RackID != nil && byRack[*id.RackID] != nil && wire.ValidName(*id.RackID) {
			sleds[*id.RackID] = append(sleds[*id.RackID], a.From)
		}
	}
	var all []wire.UnrecordedRack
	for _, id := range slices.Sorted(maps.Keys(sleds)) {
		all = append(all, wire.UnrecordedRack{RackID: id, Sleds: sleds[id]})
	}
	return all, nil
}

// askStates requests the rack state of the given sleds, of those that announce rackID, and of every
// member that their replies name.
func (f *function) askStates(ctx context.Context, rackID string, sleds []wire.Baseboard) (replies []machine.SledReply) {
	sleds = distinct(sleds, f.claimants(rackID))
	for asked := sleds; len(sleds) > 0 && ctx.Err() == nil; asked = distinct(asked, sleds) {
		round, cancel := context.WithTimeout(ctx, probeTimeout)
		replies = append(replies, f.sendAll(round, machine.Each(sleds, wire.SledRackState, nil))...)
		cancel()
		sleds = nil
		for _, a := range replies {
			if a.State == nil {
				continue
			}
			for _, e := range a.State.Epochs {
				if e.Config.RackID == rackID && e.Config.Validate() == nil {
					sleds = append(sleds, e.Config.Baseboards()...)
				}
			}
		}
		sleds = slices.DeleteFunc(distinct(sleds), func(b wire.Baseboard) bool { return slices.Contains(asked, b) })
	}
	return replies
}
