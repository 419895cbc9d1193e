package rollout

import (
	"context"
	"maps"
	"strconv"

	"muster/functions/rollout/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// cancel handles rollout.cancel, which ends a rollout and leaves its hives as they are.
//
// A rollout with a corrupt record can be cancelled too. A corrupt record is never overwritten, so
// the cancellation is stored under a separate marker key, [wire.RolloutCancelledKey]. The marker
// holds the revision of the corrupt record, and so stops applying if the record is repaired.
func (f *function) cancel(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	name := r.IDs[0]
	reply, err := f.transitionHandler("cancel", (*machine.Record).Cancel)(ctx, r)
	if err == nil {
		// The cancellation is stored, so it succeeds even if the declare function is unavailable.
		if err := f.abandonChanges(ctx, name); err != nil {
			f.Log.Warn("a change of a cancelled rollout may still be applied", "rollout", name, "cause", err)
		}
	}
	if codeOf(err) != wire.CorruptRecord {
		return reply, err
	}
	c, err := f.readCancellation(ctx, name)
	if err != nil {
		return nil, err
	}
	if !c.isCancelled() {
		value := strconv.AppendUint(nil, c.record.Revision, 10)
		if err := f.writeBatch(ctx, name, replacement(wire.RolloutCancelledKey(name), c.marker.Revision, value)); err != nil {
			return nil, err
		}
		f.Log.Warn("unreadable rollout cancelled", "rollout", name, "revision", c.record.Revision, "by", r.Origin.By)
	}
	return f.status(ctx, r)
}

// abandonChanges ensures that each change of a cancelled rollout is either stored already, or never
// will be. A change that arrived after the start of the next rollout would make that rollout skip
// the hive. Only the selected hives can have a change in flight, because a pass writes after it has
// saved its selection.
func (f *function) abandonChanges(ctx context.Context, name string) error {
	stored, err := f.records.View(ctx, name)
	if err != nil || stored.Doc.State != wire.RolloutCancelled {
		return err
	}
	hives, err := f.readHives(ctx, name, stored.Doc)
	if err != nil {
		return err
	}
	var requests []machine.Request
	for i, h := range hives {
		if h.Phase == machine.Selected {
			requests = append(requests, machine.Request{Verb: machine.Abandon, Hive: i})
		}
	}
	pass := machine.Pass{Record: *stored.Doc, Hives: hives, Sights: make([]machine.Observation, len(hives))}
	_, err = f.executeRequests(ctx, name, &pass, requests) // a rollback finds the results in the history
	return err
}

// cancellationWrites returns the writes to save atomically with the record of a cancelled rollout.
// They update the stored lists of hives that rollouts have left unhealthy, which later rollouts
// read. If the rollout's blocks are corrupt, there are no writes, and the cancellation still
// succeeds.
func (f *function) cancellationWrites(ctx context.Context, name string, r *machine.Record) ([]store.Entry, error) {
	hives, err := f.readHives(ctx, name, r)
	switch {
	case codeOf(err) == wire.CorruptRecord:
		return nil, nil
	case err != nil:
		return nil, err
	}
	return f.unhealthyListWrites(ctx, r, hives)
}

// cancellation holds the stored values of a corrupt record and of its marker key.
type cancellation struct{ record, marker store.Revision }

// isCancelled reports whether the marker refers to the record's current revision.
func (c cancellation) isCancelled() bool {
	return string(c.marker.Value) == strconv.FormatUint(c.record.Revision, 10)
}

func (f *function) readCancellation(ctx context.Context, name string) (c cancellation, err error) {
	if c.record, err = store.Read(ctx, f.Rollouts, name); err == nil {
		c.marker, err = store.Read(ctx, f.Rollouts, wire.RolloutCancelledKey(name))
	}
	return c, err
}

// corruptStatus returns the status of a rollout with a corrupt record if the rollout was cancelled.
// Otherwise it returns cause, the error from decoding the record, with a hint on how to cancel.
func (f *function) corruptStatus(ctx context.Context, name string, cause error) (s wire.RolloutStatus, err error) {
	switch c, err := f.readCancellation(ctx, name); {
	case err != nil:
		return s, err
	case !c.isCancelled():
		return s, withCancelHint(name, cause)
	}
	return wire.RolloutStatus{Rollout: name, State: wire.RolloutCancelled, Message: "cancelled with an unreadable record", Worst: []wire.RolloutHive{}}, nil
}

// withCancelHint adds the rollout's name and the command that cancels it to a CorruptRecord error.
// It returns other errors unchanged.
func withCancelHint(name string, err error) error {
	if codeOf(err) != wire.CorruptRecord {
		return err
	}
	cause := wire.AsError(err)
	e := wire.Errorf(wire.CorruptRecord, "rollout %s cannot be read; end it with: muster rollout cancel %[1]s (%s)", name, cause.Message)
	e.Details = maps.Clone(cause.Details)
	return e.With("rollout", name)
}

// remove handles rollout.remove, which deletes the record and the blocks of an ended rollout.
// Removing a rollout that does not exist succeeds.
func (f *function) remove(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	name := r.IDs[0]
	result, err := f.records.UpdateAlone(ctx, name, r.Origin, func(doc *machine.Record, _ store.Position) (v store.Decision, err error) {
		switch {
		case !doc.Exists():
			return v, nil
		case !doc.Ended():
			return v, stateError(name, doc, "rollout %s is %s; roll it back or cancel it first", name, doc.State)
		}
		// The store saves the deletions of the blocks atomically with the record's tombstone. The
		// header from saveWith purges the record's earlier revisions.
		blocks, err := f.blockDeletions(ctx, name, 0)
		return store.Decision{Removed: true, MarkerTTL: tombstoneTTL, Header: saveWith(doc, nil).Header, With: blocks}, err
	})
	if codeOf(err) == wire.CorruptRecord {
		result.Changed, err = true, f.removeCorrupt(ctx, name, err)
	}
	return wire.RolloutRemoved{Rollout: name, Changed: result.Changed}, err
}

// removeCorrupt deletes a rollout with a corrupt record if the rollout was cancelled. Otherwise it
// returns cause with a hint on how to cancel.
func (f *function) removeCorrupt(ctx context.Context, name string, cause error) error {
	c, err := f.readCancellation(ctx, name)
	if err != nil {
		return err
	}
	if !c.isCancelled() {
		return withCancelHint(name, cause)
	}
	blocks, err := f.blockDeletions(ctx, name, 0)
	if err != nil {
		return err
	}
	return f.writeBatch(ctx, name, append(blocks, deletion(wire.RolloutCancelledKey(name), c.marker.Revision), deletion(name, c.record.Revision))...)
}

// writeBatch stores entries atomically. It does not retry: its callers are idempotent, so the
// client can repeat the request.
func (f *function) writeBatch(ctx context.Context, name string, entries ...store.Entry) error {
	_, err := f.Rollouts.Write(ctx, entries)
	if err != nil && codeOf(err) == wire.Internal { // a compare-and-set conflict, or no reply from JetStream
		return wire.Errorf(wire.DeadlineExceeded, "JetStream did not confirm the write for rollout %s; try again", name).With("outcome", wire.Unknown).Because(err)
	}
	return err
}
