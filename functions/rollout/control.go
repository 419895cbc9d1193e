package rollout

import (
	"context"
	"fmt"
	"strings"

	"muster/functions/rollout/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file handles the ops with which operators inspect and control an existing rollout: status,
// pause, resume, rollback (the op "return", with the states "returning" and "returned") and cancel.
// Apart from status, they only update the stored rollout. Its hives are changed by the reconcile
// passes that follow.
//
// A rollout is active while it is running, rolling back or paused. It has ended once it is done,
// rolled back, cancelled or superseded. A halted rollout is neither.

// stalePassAge is the age of the last reconcile pass above which the status warns that no replica
// is driving the rollout.
const stalePassAge machine.Millis = 15_000

// status handles rollout.status.
func (f *function) status(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	name := r.IDs[0]
	stored, err := f.records.View(ctx, name)
	switch {
	case codeOf(err) == wire.CorruptRecord:
		return f.corruptStatus(ctx, name, err)
	case err != nil:
		return nil, err
	case !stored.Doc.Exists():
		return nil, notFound(name)
	}
	s := stored.Doc.Status(name)
	if age := f.now() - stored.Doc.Looked; age > stalePassAge && !stored.Doc.Ended() {
		s.WaitingFor += fmt.Sprintf("; no replica has checked the hives for %s", age-age%1000)
	}
	return s, nil
}

// transitionHandler returns the handler of an op that changes a rollout's state. transition applies
// the op to a record, and returns false if the record's state does not allow the op.
func (f *function) transitionHandler(op string, transition func(*machine.Record) bool) func(context.Context, *spec.Request[struct{}]) (any, error) {
	return func(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
		name := r.IDs[0]
		update := f.updateClaiming
		// Ops that can make a rollout active take the same lock as rollout.start, in
		// updateClaiming. Pause and cancel never make one active, and must not be delayed by that
		// lock. UpdateAlone is a compare-and-set update without it.
		if op == "pause" || op == "cancel" {
			update = f.records.UpdateAlone
		}
		var previous machine.Record
		result, err := update(ctx, name, r.Origin, func(doc *machine.Record, _ store.Position) (v store.Decision, err error) {
			previous = *doc
			next := previous
			var extra []store.Entry // other keys to write atomically with the record
			switch {
			case !previous.Exists():
				return v, notFound(name)
			case !transition(&next):
				return v, stateError(name, doc, "rollout %s is %s, so there is nothing to %s", name, previous.State, op)
			// The second condition is a rollback of a rollout that is already rolled back. It may now be
			// able to revert hives that the first rollback skipped.
			case next.Active() && !previous.Active(), previous.State == wire.RolloutReturned && previous.Tally.LeftAlone > 0:
				extra, err = f.reactivate(ctx, name, &previous, &next)
			case next.Ended() && !previous.Ended():
				extra, err = f.cancellationWrites(ctx, name, &next)
			}
			if err != nil || next.State == previous.State && next.Automatic == previous.Automatic {
				return v, err
			}
			*doc = next
			return saveWith(doc, extra), nil
		})
		switch {
		case err != nil:
			return nil, err
		// Partial marks a retry of a request that was already applied, and whose resulting record is
		// no longer stored. Reply with the current status instead.
		case result.Partial:
			return f.status(ctx, r)
		case result.Changed:
			f.logTransition(name, &previous, result.Doc)
		}
		return result.Doc.Status(name), nil
	}
}

// reactivate prepares a rollout that is not active to be resumed or rolled back, and returns the
// writes to save atomically with next, its new record. Other rollouts may have changed its hives
// while it was inactive. reactivate therefore fails if an active rollout covers one of the same
// agents on the same hive, and makes this rollout skip the hives on which later rollouts have
// changed its agents (superseded it). If a repeated rollback has nothing to do, next ends up equal
// to previous.
func (f *function) reactivate(ctx context.Context, name string, previous, next *machine.Record) ([]store.Entry, error) {
	blocks, err := f.readBlocks(ctx, name, previous, nil)
	if err != nil {
		return nil, err
	}
	hives := hivesOf(blocks)
	if previous.State == wire.RolloutReturned && !next.Reopen(hives) { // no skipped hive is left to roll back
		return nil, nil
	}
	// claim checks for conflicts, and returns the write that adds the rollout to the list of active
	// ones.
	claim, err := f.claim(ctx, name, next, hives)
	if err != nil {
		return nil, err
	}
	if verifyBlocks(name, previous, blocks) != nil {
		// The blocks do not match the record. Either previous is outdated, and the caller's write
		// will fail its compare-and-set and be retried, or the blocks are corrupt, which the next
		// reconcile pass detects.
		return []store.Entry{claim}, nil //nolint:nilerr // see above
	}
	related, err := f.catalog.related(ctx, name, next) // inactive rollouts that may have overwritten this one's change
	if err != nil {
		return nil, err
	}
	supersededBy, err := f.markSuperseded(ctx, next, hives, related)
	if err != nil {
		return nil, err
	}
	switch workLeft := next.Yield(hives); { // Yield skips the superseded hives
	case !workLeft && previous.State == wire.RolloutReturned:
		*next = *previous
		return nil, nil
	case !workLeft:
		return nil, stateError(name, previous, "rollout %s is superseded on its hives by %s; it can change them again only after those are rolled back",
			name, strings.Join(supersededBy, ", "))
	}
	// The hives that other rollouts have left unhealthy count against this one's failure budget.
	if err := f.inherit(ctx, &next.Plan, hives); err != nil {
		return nil, err
	}
	next.Fence(hives) // keep replicas of older releases from driving a rollout that they would mishandle
	return append(changedBlockWrites(name, next, blocks, hives), claim), nil
}

func notFound(name string) error {
	return wire.Errorf(wire.RolloutNotFound, "rollout %s does not exist; rollout.list shows all rollouts", name)
}

// stateError returns the error for a request that is rejected because of the state of rollout r,
// which has the given name. r may be a conflicting rollout rather than the subject of the request.
func stateError(name string, r *machine.Record, format string, args ...any) error {
	return wire.Errorf(wire.RolloutState, format, args...).With("rollout", name).With("state", r.State)
}
