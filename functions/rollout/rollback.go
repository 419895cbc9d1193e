package rollout

import (
	"context"

	"muster/functions/rollout/machine"
	"muster/runtime/store"
	"muster/wire"
)

// This file rolls back a rollout's change on one hive, through the declare function. The methods
// record their outcome in the embedded [machine.Result].

// rollBack rolls back the agents that the rollout changed, except those that it destroyed and those
// that a later rollout has taken over. (Reversible omits only the destroyed agents; Revertible
// omits both kinds.) If no other writer has changed the remaining agents since the rollout did, one
// request to declare.undo is enough. Otherwise rollBack falls back to rollBackByValue.
func (e *execution) rollBack(ctx context.Context) error {
	agents := e.rollout.Plan.Revertible(&e.hive)
	superseded := len(agents) < len(e.rollout.Plan.Reversible())
	if len(agents) == 0 {
		if e.Left, e.Refused = machine.Destroyed, true; superseded {
			e.Left = machine.Touched
		}
		return nil
	}
	e.Partial = superseded
	reply, err := e.write(ctx, "undo", e.rollout.RollbackID(), wire.Undo{Revision: e.hive.Made, Agents: agents, Reply: wire.ReplyBrief})
	switch code := codeOf(err); {
	case err == nil:
		if e.Back = reply.Revision; reply.Changed {
			e.At = reply.Revision
		}
		return nil
	case code == wire.Overtaken, code == wire.RequestIDReused, code == wire.CorruptRecord:
		// Another writer has changed the agents, or an older replica has used the request ID to roll back
		// some of them, or a later revision is unreadable and may have been repaired.
		return e.skipIfPermanent(e.rollBackByValue(ctx, agents))
	default:
		return e.skipIfPermanent(err)
	}
}

// rollBackByValue rolls back the agents that currently have the value that the rollout wrote, even
// if they were changed and restored in between. It reads the declaration, checks the history for an
// earlier rollback, and writes only if the declaration is still at the revision that it read. A
// hive is therefore rolled back at most once.
func (e *execution) rollBackByValue(ctx context.Context, agents []string) error {
	written, err := e.readChange(ctx)
	if err != nil {
		return err
	}
	for range maxWriteAttempts {
		var stored store.Revision
		if stored, err = store.Read(ctx, e.declarations, e.hive.Name); err != nil {
			return err
		}
		if stored.Absent() {
			return wire.Errorf(wire.HiveNotDeclared, "hive %s is not declared", e.hive.Name)
		}
		current, decodeErr := machine.DecodeAgents(stored.Value)
		if decodeErr != nil {
			return store.Corrupt(wire.BucketWanted, stored, decodeErr)
		}
		e.observedRevision = stored.Revision
		if err := e.readHistory(ctx); err != nil { // sets e.Back if it finds an earlier rollback
			return err
		}
		// skipped is true if some agent has neither its old nor its new value.
		request, skipped := machine.Revert(agents, written, current)
		if e.Back != 0 || len(request) == 0 { // already rolled back, or nothing to write
			e.Partial = e.Partial || skipped
			if e.Back == 0 && skipped {
				e.Left, e.Refused = machine.Touched, true
			}
			return nil
		}
		var reply wire.Declaration
		reply, err = e.write(ctx, "apply", e.rollout.RollbackID(), wire.Apply{Agents: request, IfRevision: &stored.Revision, Reply: wire.ReplyBrief})
		if err == nil {
			e.At, e.Back, e.Partial = reply.Revision, reply.Revision, e.Partial || skipped
		}
		if code := codeOf(err); code != wire.RevisionMismatch && code != wire.RequestIDReused {
			break
		}
	}
	return err
}

// readChange returns, from the hive's history, the old and new values of the agents that the
// rollout changed.
func (e *execution) readChange(ctx context.Context) (map[string]wire.AgentChange, error) {
	page, err := e.historyPage(ctx, wire.HistoryQuery{Before: e.hive.Made + 1, Limit: 1})
	if err != nil {
		return nil, err
	}
	if len(page.Changes) == 0 || page.Changes[0].Revision != e.hive.Made || page.Changes[0].Error != "" {
		return nil, wire.Errorf(wire.RevisionNotFound, "the history of hive %s does not contain revision %d", e.hive.Name, e.hive.Made)
	}
	return page.Changes[0].Agents, nil
}
