package rollout

import (
	"context"
	"strconv"

	"muster/functions/rollout/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// cancel ends a rollout. A corrupt record is never overwritten, so its cancellation is stored in
// [wire.RolloutCancelledKey]. That names the record's revision, and lapses if the record is repaired.
func (f *function) cancel(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	name := r.IDs[0]
	reply, err := f.steer("cancel", (*machine.Record).Cancel)(ctx, r)
	if codeOf(err) != wire.CorruptRecord {
		return reply, err
	}
	c, err := f.readCancellation(ctx, name)
	if err != nil {
		return nil, err
	}
	if !c.holds() {
		value := strconv.AppendUint(nil, c.record.Revision, 10)
		if err := f.write(ctx, name, replacement(wire.RolloutCancelledKey(name), c.marker.Revision, value)); err != nil {
			return nil, err
		}
		f.Log.Warn("unreadable rollout cancelled", "rollout", name, "revision", c.record.Revision, "by", r.Origin.By)
	}
	return f.status(ctx, r)
}

// abandon returns the writes that go with a cancellation. Damaged blocks do not prevent it.
func (f *function) abandon(ctx context.Context, name string, r *machine.Record) ([]store.Entry, error) {
	hives, err := f.readHives(ctx, name, r)
	switch {
	case codeOf(err) == wire.CorruptRecord:
		return nil, nil
	case err != nil:
		return nil, err
	}
	return f.recordUnhealthy(ctx, r, hives)
}

// cancellation is a corrupt record and its [wire.RolloutCancelledKey].
type cancellation struct{ record, marker store.Revision }

func (c cancellation) holds() bool {
	return string(c.marker.Value) == strconv.FormatUint(c.record.Revision, 10)
}

func (f *function) readCancellation(ctx context.Context, name string) (c cancellation, err error) {
	if c.record, err = store.Read(ctx, f.Rollouts, name); err == nil {
		c.marker, err = store.Read(ctx, f.Rollouts, wire.RolloutCancelledKey(name))
	}
	return c, err
}

// corruptStatus returns the status of a rollout with a corrupt record if it was cancelled, and
// otherwise the cause.
func (f *function) corruptStatus(ctx context.Context, name string, cause error) (s wire.RolloutStatus, err error) {
	switch c, err := f.readCancellation(ctx, name); {
	case err != nil:
		return s, err
	case !c.holds():
		return s, withCancelHint(name, cause)
	}
	return wire.RolloutStatus{Rollout: name, State: wire.RolloutCancelled, Message: "cancelled with an unreadable record", Worst: []wire.RolloutHive{}}, nil
}

// withCancelHint adds the rollout's name and the way out to a CorruptRecord error.
func withCancelHint(name string, err error) error {
	if codeOf(err) != wire.CorruptRecord {
		return err
	}
	cause := wire.AsError(err)
	e := wire.Errorf(wire.CorruptRecord, "rollout %s cannot be read; end it with: muster rollout cancel %[1]s (%s)", name, cause.Message)
	for key, value := range cause.Details {
		e = e.With(key, value)
	}
	return e.With("rollout", name)
}

// remove deletes an ended rollout with its blocks.
func (f *function) remove(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	name := r.IDs[0]
	done, err := f.records.UpdateAlone(ctx, name, r.Origin, func(doc *machine.Record, _ store.Position) (v store.Verdict, err error) {
		switch {
		case !doc.Exists():
			return v, nil
		case !doc.Ended():
			return v, inState(name, doc, "rollout %s is %s; return or cancel it first", name, doc.State)
		}
		blocks, err := f.deleteBlocks(ctx, name, 0)
		return store.Verdict{Removed: true, MarkerTTL: tombstoneTTL, Header: saveWith(doc, nil).Header, With: blocks}, err
	})
	if codeOf(err) == wire.CorruptRecord {
		done.Changed, err = true, f.removeCorrupt(ctx, name, err)
	}
	return wire.RolloutRemoved{Rollout: name, Changed: done.Changed}, err
}

// removeCorrupt deletes a rollout with a corrupt record, provided that it was cancelled.
func (f *function) removeCorrupt(ctx context.Context, name string, cause error) error {
	c, err := f.readCancellation(ctx, name)
	if err != nil {
		return err
	}
	if !c.holds() {
		return withCancelHint(name, cause)
	}
	blocks, err := f.deleteBlocks(ctx, name, 0)
	if err != nil {
		return err
	}
	return f.write(ctx, name, append(blocks, deletion(wire.RolloutCancelledKey(name), c.marker.Revision), deletion(name, c.record.Revision))...)
}

// write stores entries atomically. Its callers are idempotent, so it leaves retries to the client.
func (f *function) write(ctx context.Context, name string, entries ...store.Entry) error {
	_, err := f.Rollouts.Write(ctx, entries)
	if err != nil && codeOf(err) == wire.Internal { // a conflict, or no answer
		return wire.Errorf(wire.DeadlineExceeded, "JetStream did not confirm the write for rollout %s; try again", name).With("outcome", wire.Unknown).Because(err)
	}
	return err
}
