package join

import (
	"context"
	"slices"
	"time"

	"muster/functions/join/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// resetMargin is how many generations above the accepted one may have been stored by requests that were not taken.
const resetMargin = 16

// reset has every sled that was ever asked for this rack forget it, and then forgets the rack: its network configs first,
// its record last, so that a reset that broke off can be repeated.
func (f *function) reset(ctx context.Context, r *spec.Request[wire.RackReset]) (any, error) {
	rack := r.IDs[0]
	if r.Body.Confirm != rack {
		return nil, wire.Invalid("confirm", "confirm must be the rack's name")
	}
	from := r.Origin
	from.Digest = "" // force makes it no other reset: it is added when sleds did not answer the first time
	_, err := f.racks.Update(ctx, rack, from, func(doc *machine.Record, revision uint64) (bool, error) {
		if !doc.Exists() {
			return false, errNotFound(rack)
		}
		return doc.Dated(revision, func() (bool, error) {
			changed := !doc.Resetting // from here on no driver asks anything of a sled
			doc.Resetting = true
			return changed, nil
		})
	})
	if err != nil {
		return nil, err
	}
	// A retry may come when its first attempt is done, and the rack started anew: it finds no reset to go on with.
	now, err := f.racks.View(ctx, rack)
	if err != nil {
		return nil, err
	}
	doc := now.Doc
	if !doc.Resetting {
		return wire.RackWasReset{Rack: rack}, nil
	}
	unreachable, err := f.forget(ctx, rack, doc)
	if err != nil {
		return nil, err
	}
	if len(unreachable) > 0 && !r.Body.Force {
		return nil, wire.Errorf(wire.Unavailable, "%d sleds did not answer; repeat the reset when they do, or with force to leave them", len(unreachable)).
			With("reason", wire.NotConnected).With("unreachable", unreachable)
	}
	if err := f.unlabel(ctx, rack, doc.Hives); err != nil && !r.Body.Force {
		return nil, err
	}
	if err := f.remove(ctx, rack, now.Revision, doc.Highest()+resetMargin, r.Origin); err != nil {
		return nil, err
	}
	f.log.Info("reset", "rack", rack, "id", doc.ID, "left_alone", len(unreachable))
	return wire.RackWasReset{Rack: rack, Unreachable: unreachable}, nil
}

// remove removes what is stored of a rack that is being reset since a revision of its record. An operator who got no answer
// may have repeated the reset, and started the rack anew when that one was done: nothing of the new start is touched.
func (f *function) remove(ctx context.Context, rack string, revision, last uint64, from store.Origin) error {
	var configs []store.Revision
	for generation := uint64(1); generation <= last; generation++ {
		rev, err := store.Read(ctx, f.Networks, networkKey(rack, generation))
		if err != nil {
			return err
		}
		if !rev.Absent() {
			configs = append(configs, rev)
		}
	}
	now, err := f.racks.View(ctx, rack)
	if err != nil || now.Revision != revision { // done by another, and what was read may be of a new start
		return err
	}
	for _, rev := range configs {
		if _, err := store.PurgeAt(ctx, f.Networks, rev.Key, rev.Revision); err != nil {
			return err
		}
	}
	if err := f.unclaim(ctx, rack, now.Doc.RackSubnet, revision); err != nil {
		return err
	}
	_, err = f.racks.RemoveAt(ctx, rack, revision, from)
	return err
}

// forgetTries is how often a sled is asked to forget a rack: twice, and again after a pause where it answers that it cannot be now.
const (
	forgetTries = 4
	forgetPause = 250 * time.Millisecond
)

// forget has every sled that was ever asked for a rack forget it, and returns those that did not say so. They are asked
// twice: what a coordinator had sent when it forgot may reach a member that had forgotten before.
func (f *function) forget(ctx context.Context, rack string, doc *machine.Record) ([]wire.Baseboard, error) {
	unreachable, forgot := []wire.Baseboard{}, map[wire.Baseboard]bool{}
	asks := machine.Each(doc.Known, wire.SledReset, wire.SledForget{RackID: doc.RackID})
	for try := 1; len(asks) > 0; try++ {
		answers, err := f.askAll(ctx, rack, asks)
		if err != nil {
			return nil, err
		}
		asks = nil
		later := false
		for _, a := range answers {
			again := machine.Ask{To: a.From, Op: wire.SledReset, Body: wire.SledForget{RackID: doc.RackID}}
			switch {
			case a.Err == nil && !forgot[a.From]:
				forgot[a.From] = true
				asks = append(asks, again)
			case a.Err == nil, a.Err.Code == wire.WrongRack: // twice; of another rack by now: nothing of ours to forget
			case !a.Silent && a.Err.Code.Retryable() && try < forgetTries:
				later = true
				asks = append(asks, again)
			default:
				unreachable = append(unreachable, a.From)
			}
		}
		if later {
			select {
			case <-ctx.Done():
			case <-time.After(forgetPause):
			}
		}
	}
	slices.SortFunc(unreachable, wire.Baseboard.Compare)
	return unreachable, nil
}
