package rollout

import (
	"context"

	"muster/functions/rollout/machine"
	"muster/runtime/store"
	"muster/wire"
)

// undo rolls a hive back. If nobody has changed the agents since, declare.undo does it in one request.
func (e *errand) undo(ctx context.Context) error {
	agents := e.rollout.Plan.Revertible(&e.hive)
	superseded := len(agents) < len(e.rollout.Plan.Reversible())
	if len(agents) == 0 {
		if e.Left, e.Refused = machine.Destroyed, true; superseded {
			e.Left = machine.Touched
		}
		return nil
	}
	e.Partial = superseded
	done, err := e.change(ctx, "undo", e.rollout.BackID(), wire.Undo{Revision: e.hive.Made, Agents: agents, Reply: wire.ReplyBrief})
	switch code := codeOf(err); {
	case err == nil:
		if e.Back = done.Revision; done.Changed {
			e.At = done.Revision
		}
		return nil
	case code == wire.Overtaken, code == wire.RequestIDReused: // the latter: an older replica has undone some of the agents
		return e.refused(e.undoByValue(ctx, agents))
	default:
		return e.refused(err)
	}
}

// undoByValue rolls back the agents that have the value that the rollout wrote, whatever happened to them
// in between. The write is conditional on a revision up to which the history shows no earlier rollback,
// so a hive is rolled back at most once.
func (e *errand) undoByValue(ctx context.Context, agents []string) error {
	written, err := e.written(ctx)
	if err != nil {
		return err
	}
	for range forthTries {
		var stored store.Revision
		if stored, err = store.Read(ctx, e.wanted, e.hive.Name); err != nil {
			return err
		}
		if stored.Absent() {
			return wire.Errorf(wire.HiveNotDeclared, "hive %s is not declared", e.hive.Name)
		}
		now, decodeErr := machine.DecodeAgents(stored.Value)
		if decodeErr != nil {
			return store.Corrupt(wire.BucketWanted, stored, decodeErr)
		}
		e.seen = stored.Revision
		if err := e.check(ctx); err != nil {
			return err
		}
		request, skipped := machine.Revert(agents, written, now)
		if e.Back != 0 || len(request) == 0 {
			e.Partial = e.Partial || skipped
			if e.Back == 0 && skipped {
				e.Left, e.Refused = machine.Touched, true
			}
			return nil
		}
		var done wire.Declaration
		done, err = e.change(ctx, "apply", e.rollout.BackID(), wire.Apply{Agents: request, IfRevision: &stored.Revision, Reply: wire.ReplyBrief})
		if err == nil {
			e.At, e.Back, e.Partial = done.Revision, done.Revision, e.Partial || skipped
		}
		if code := codeOf(err); code != wire.RevisionMismatch && code != wire.RequestIDReused {
			break
		}
	}
	return err
}

// written returns what the rollout's revision changed on the hive.
func (e *errand) written(ctx context.Context) (map[string]wire.AgentChange, error) {
	var page wire.History
	if err := e.ask(ctx, wire.Subject(wire.Declare, "history", e.hive.Name), wire.HistoryQuery{Before: e.hive.Made + 1, Limit: 1}, &page); err != nil {
		return nil, err
	}
	if len(page.Changes) == 0 || page.Changes[0].Revision != e.hive.Made || page.Changes[0].Error != "" {
		return nil, wire.Errorf(wire.RevisionNotFound, "the history of hive %s does not show revision %d", e.hive.Name, e.hive.Made)
	}
	return page.Changes[0].Agents, nil
}
