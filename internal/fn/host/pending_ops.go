package host

import (
	"context"
	"time"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/lanes"
	"muster/internal/reserve"
	"muster/runtime/store"
	"muster/wire"
)

// This file has the turn of the pending keys that request the function's own ops.

// maxBusyStalls is how often a lane waits for the guest's processes before its first entry steps aside. A
// handler can return the same error.
const maxBusyStalls = 10

// applyTurn runs sends or results for one record.
func (t *term) applyTurn(ctx context.Context, all []loaded) lanes.Result {
	t.loadSeed(ctx)
	tasks := make([]task, len(all))
	endSpans := make([]func(error), len(all)) // a span that does not end is not exported
	for i, l := range all {
		tasks[i], endSpans[i] = t.taskOf(l)
	}

	began := time.Now()
	b, err := t.runTasks(ctx, tasks)
	if err != nil && len(all) == 1 && time.Since(began) >= fireTimeout {
		all[0].isTooSlow = true
		t.failed(all[0], err)
		return lanes.Result{Failed: true}
	}
	if err != nil {
		return t.writeFailed(ctx, all, err)
	}

	for i, outcome := range b.outcomes {
		endSpans[i](outcome)
		if outcome != nil && wire.AsError(outcome).Code == wire.Internal {
			t.log.Error("background work failed", "work", all[i].name(), "key", tasks[i].in.Key, "cause", outcome)
		}
	}

	result := lanes.Result{Finished: len(b.outcomes), Handlers: b.took}
	if b.failure != nil {
		endSpans[result.Finished](b.failure)
		result.Failed = t.stepsAside(ctx, all[result.Finished], b.failure)
	}
	return result
}

// stepsAside handles the failure of a task. It returns false if the task keeps its place in its lane.
func (t *term) stepsAside(ctx context.Context, l loaded, err error) bool {
	l.lacks = nil
	if d, lacksSpace := lackOfSpace(err); lacksSpace {
		err = t.space.awaitQueued(ctx, d)
		if err == nil {
			return false
		}
		l.lacks = &d
		signal(t.lacksSpace)
	}

	t.failed(l, err)
	if wire.AsError(err).Code == wire.Busy && l.stalls < maxBusyStalls {
		t.stall(ctx, l.entry, err)
		return false
	}

	if l.outcome != nil {
		signal(l.outcome.failed)
	}
	return true
}

func (t *term) taskOf(l loaded) (_ task, endSpan func(error)) {
	r := l.Request
	op, check := t.def.Target(core.Message{Op: r.Op})
	if op != nil && op.Kind == core.ReadOnly && l.Op != core.JobAwaited {
		op = nil
	}

	in := l.Input()
	in.Key = core.KeyOf(r.Keys[len(r.Keys)-1])
	if l.Op == core.JobAwaited {
		endSpan = t.startAwaitedSpan(r, &in)
	} else {
		endSpan = t.startSpan(&in.Trace, in.Key, l.ID, ".", r.Op)
	}
	l.Trace = in.Trace

	source := custom.Source(t.def.Name)
	origin := store.Origin{RequestID: wire.TriggerID(source, l.ID), By: wire.ByTrigger + source, Cause: l.ID, Trace: in.Trace, Hops: in.Hops}
	refusal := checkTask(op, core.OpName(r.Op), check, r.Body, in.Hops)
	if refusal == nil {
		in.ID, refusal = t.runIDOf(l, op, origin.RequestID)
	}
	if obstacle := t.obstacleOf(l.entry); obstacle != nil && !t.mayRetry(l.Work, obstacle) {
		refusal = obstacle
	}

	settle := func(reply []byte, err error) ([]store.Entry, error) {
		if t.mayRetry(l.Work, err) {
			return nil, err
		}
		entry, err := l.replacedBy(t.sequel(l.Work, reply, err))
		return []store.Entry{entry}, err
	}
	return task{stored: l.stored(), load: reserve.Load(l.Size), origin: origin, op: op, in: in, body: r.Body, refusal: refusal, settle: settle}, endSpan
}

// obstacleOf returns what has kept an entry's earlier attempts from being stored, or nil.
func (t *term) obstacleOf(e *entry) error {
	if e.isTooSlow {
		return wire.Errorf(wire.DeadlineExceeded, "the handler and its write have taken more than %v", fireTimeout)
	}
	if m := t.space.latest.Load(); e.lacks != nil && m != nil && m.rulesOut(*e.lacks) {
		return t.space.errFull(m, *e.lacks)
	}
	return nil
}

// runIDOf returns the id that [host.serve] would give the run if the work were replayed from a dead letter. Its
// fetches then keep their idempotency keys after a restore.
func (h *host) runIDOf(l loaded, op *core.Op, requestID string) (string, error) {
	if op.Kind == core.Private {
		return runID(l.ID), nil
	}

	key := wire.TriggerIdempotencyKey(op.Name, l.Request.Keys, requestID)
	if l.Op == core.JobAwaited {
		return h.seededID(key), nil
	}
	digest, err := op.Digest(l.Body)
	return h.seededID(key + digest), err
}
