package join

import (
	"context"
	"slices"
	"time"

	"muster/functions/join/machine"
	"muster/internal/ctxtime"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// resetMargin is the number of generations above the rack's highest that a reset also deletes. A
// rejected request can leave a stored config there that the rack's record does not mention.
const resetMargin = 16

// reset handles join.reset. It marks the rack's record as resetting, orders the rack's sleds to
// erase their state of the rack, and then deletes the rack. The record is deleted last, so that an
// interrupted reset can be repeated.
func (f *function) reset(ctx context.Context, r *spec.Request[wire.RackReset]) (any, error) {
	rack := r.IDs[0]
	if r.Body.Confirm != rack {
		return nil, wire.Invalid("confirm", "confirm must be the rack's name")
	}
	checkedID := ""
	if !r.Body.Force { // the operator may be judging the rack by an outdated record
		record, replies, err := f.observe(ctx, rack)
		if err != nil {
			return nil, err
		}
		if err := record.Behind(replies); err != nil {
			if record.Resetting { // an earlier attempt may have erased some sleds
				err = wire.AsError(err).With("outcome", wire.Unknown)
			}
			return nil, adviseAdopt(rack, err)
		}
		checkedID = record.ID
	}
	from := r.Origin
	from.Digest = "" // otherwise a retry with the same request ID that adds force would be rejected for its different body
	_, err := f.racks.Update(ctx, rack, from, func(doc *machine.Record, revision uint64) (bool, error) {
		// While the sleds were asked, another reset may have finished and a new join may have taken
		// the name.
		if !doc.Exists() || !r.Body.Force && doc.ID != checkedID {
			return false, errNotFound(rack)
		}
		return doc.Update(revision, func() (bool, error) {
			changed := !doc.Resetting // once set, the driver sends the sleds no more requests
			doc.Resetting = true
			return changed, nil
		})
	})
	if err != nil {
		return nil, err
	}
	// If this request is a retry, its first attempt may have finished and a new join may have
	// reused the rack's name. The record is then not marked as resetting and must be left alone.
	current, err := f.racks.View(ctx, rack)
	if err != nil {
		return nil, err
	}
	doc := current.Doc
	if !doc.Resetting {
		return wire.RackWasReset{Rack: rack}, nil
	}
	unreachable := f.eraseSleds(ctx, doc)
	if len(unreachable) > 0 && !r.Body.Force {
		return nil, wire.Errorf(wire.Unavailable, "%d sleds did not respond; repeat the reset when they are back, or use force to skip them", len(unreachable)).
			With("reason", wire.NotConnected).With("unreachable", unreachable)
	}
	if err := f.removeLabels(ctx, rack, doc.Hives); err != nil && !r.Body.Force {
		return nil, err
	}
	if err := f.deleteRack(ctx, rack, current.Revision, doc.HighestGeneration()+resetMargin, r.Origin); err != nil {
		return nil, err
	}
	f.log.Info("reset", "rack", rack, "id", doc.ID, "left_alone", len(unreachable))
	return wire.RackWasReset{Rack: rack, Unreachable: unreachable}, nil
}

// deleteRack deletes the rack's network configs up to generation lastGeneration, its subnet claim
// and its record. It deletes nothing if the record is no longer at revision. A concurrent reset may
// already have finished and a new join may have reused the rack's name; the data of that join is
// never deleted.
func (f *function) deleteRack(ctx context.Context, rack string, revision, lastGeneration uint64, from store.Origin) error {
	var configs []store.Revision
	for generation := uint64(1); generation <= lastGeneration; generation++ {
		rev, err := store.Read(ctx, f.Networks, networkKey(rack, generation))
		if err != nil {
			return err
		}
		if !rev.Absent() {
			configs = append(configs, rev)
		}
	}
	current, err := f.racks.View(ctx, rack)
	if err != nil || current.Revision != revision { // another reset finished first; the configs may belong to a new join
		return err
	}
	for _, rev := range configs {
		if _, err := store.PurgeAt(ctx, f.Networks, rev.Key, rev.Revision); err != nil {
			return err
		}
	}
	if err := f.releaseSubnet(ctx, rack, current.Doc.RackSubnet, revision); err != nil {
		return err
	}
	_, err = f.racks.RemoveAt(ctx, rack, revision, from)
	return err
}

// If a sled replies with a retryable error, eraseSleds tries again after eraseRetryDelay, for up to
// eraseRounds rounds in total.
const (
	eraseRounds     = 4
	eraseRetryDelay = 250 * time.Millisecond
)

// eraseSleds orders every current or former member that may hold state of the rack, and any other
// sled that announces the rack, to erase that state. It returns the known sleds that did not
// confirm. Each sled is ordered twice. Sleds send each other shares of the rack's secret, and a
// share that was in flight can arrive after the first order; the second order erases it.
func (f *function) eraseSleds(ctx context.Context, doc *machine.Record) []wire.Baseboard {
	unreachable, erasedOnce := []wire.Baseboard{}, map[wire.Baseboard]bool{}
	pending := distinct(doc.Known, f.claimants(doc.RackID))
	for round := 1; len(pending) > 0; round++ {
		replies := f.sendAll(ctx, machine.Each(pending, wire.SledReset, wire.SledForget{RackID: doc.RackID}))
		pending = nil
		needsDelay := false
		for _, a := range replies {
			switch {
			case a.Err == nil && !erasedOnce[a.From]:
				erasedOnce[a.From] = true
				pending = append(pending, a.From)
			// Done: second confirmation, or the sled now belongs to another rack.
			case a.Err == nil, a.Err.Code == wire.WrongRack:
			case !a.Silent && a.Err.Code.Retryable() && round < eraseRounds:
				needsDelay = true
				pending = append(pending, a.From)
			case slices.Contains(doc.Known, a.From):
				unreachable = append(unreachable, a.From)
			}
		}
		if needsDelay {
			ctxtime.Sleep(ctx, eraseRetryDelay)
		}
	}
	slices.SortFunc(unreachable, wire.Baseboard.Compare)
	return unreachable
}
