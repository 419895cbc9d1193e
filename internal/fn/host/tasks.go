package host

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"muster/internal/fn/core"
	"muster/internal/parallel"
	"muster/runtime/store"
	"muster/wire"
)

// This file runs the ops that keys of the bucket request: timers, ticks, the function's sends to itself, and
// results. One write stores the ops' changes and replaces those keys, provided that they are unchanged.

// A batch takes no further task beyond these limits, so that requests for its record do not wait long, and
// its write fits an atomic batch.
const (
	batchTime    = 100 * time.Millisecond
	batchEntries = 600
	batchBytes   = 1 << 20
)

// errReplaced means that the key of a task has changed, usually because another replica has run it.
var errReplaced = errors.New("the key has been replaced")

// task is a request for an op that a key of the bucket holds.
type task struct {
	stored wire.Revision // its Key and Revision are needed
	load   int64         // of that key, if it is a pending one
	origin store.Origin

	op      *core.Op
	in      core.Input
	body    []byte
	refusal error // why the op must not run

	// settle returns the entries that record the op's reply or its error. The first replaces the stored key.
	// If settle returns an error, the key stays for a retry. It must have no side effects.
	settle func(reply []byte, err error) ([]store.Entry, error)
}

// batch is the result of running the first tasks for a record.
type batch struct {
	store.Decision
	base     uint64  // the record's last revision before
	outcomes []error // of the tasks that are settled
	took     time.Duration
	failure  error // of the next task, which needs a retry
}

// runTasks runs tasks for one record in order, and stores as many as fit one write. If it returns an error,
// none is known to be stored.
func (h *host) runTasks(ctx context.Context, tasks []task) (batch, error) {
	ctx, cancel := context.WithTimeout(ctx, fireTimeout)
	defer cancel()

	b, err := h.commitTasks(ctx, tasks)
	if err == nil || errors.Is(err, errReplaced) || wire.AsError(err).Retryable() {
		return b, err
	}
	if len(tasks) > 1 { // the store does not say which task it has refused
		return h.runTasks(ctx, tasks[:1])
	}

	refusal := h.explain(tasks[0].in.Key, err, true)
	entries, failure := tasks[0].settle(nil, refusal)
	if failure != nil {
		return batch{failure: failure}, nil
	}
	return batch{outcomes: []error{refusal}}, h.write(ctx, entries...)
}

func (h *host) commitTasks(ctx context.Context, tasks []task) (_ batch, err error) {
	room := &spaceClaim{space: h.space}
	defer func() { room.end(err == nil) }()

	var latest atomic.Pointer[batch] // after a timeout, decide may still run
	decide := func(record *core.Record, at store.Position) (store.Decision, error) {
		earlier := latest.Load()
		switch {
		case earlier == nil:
		case earlier.Changed: // the conflict may have been on a task's key, so that no attempt can succeed
			if err := h.checkUnchanged(ctx, tasks[:len(earlier.outcomes)]); err != nil {
				return store.Decision{}, err
			}
		case earlier.base == at.Last: // the store has confirmed the record
			return store.Decision{}, nil
		}

		room.reset()
		b := h.runBatch(tasks, record, at, room)
		latest.Store(&b)
		return b.Decision, nil
	}

	result, err := h.records.UpdateAlone(ctx, wire.EscapeKey(tasks[0].in.Key), tasks[0].origin, decide)
	if err != nil {
		return batch{}, err
	}

	b := *latest.Load()
	switch {
	case b.Changed:
		h.wrote(result.Revision, kindsOf(b.With))
	case len(b.With) > 0: // the record needs no new revision
		err = h.write(ctx, b.With...)
	}
	if isConflict(err) {
		err = errReplaced
	}
	return b, err
}

func (h *host) checkUnchanged(ctx context.Context, tasks []task) error {
	return parallel.ForEach(len(tasks), parallel.MaxReads, func(i int) error {
		current, err := store.Read(ctx, h.bucket, tasks[i].stored.Key)
		if err == nil && current.Revision != tasks[i].stored.Revision {
			return errReplaced
		}
		return err
	})
}

// runBatch applies tasks to record until one needs a retry or the batch is full.
func (h *host) runBatch(tasks []task, record *core.Record, at store.Position, room *spaceClaim) batch {
	b := batch{base: at.Last}
	began, bytes, changes := time.Now(), 0, 0

	for _, t := range tasks {
		next := *record
		v, outcome, failure := h.runTask(t, &next, cmp.Or(b.Time, at.Time), room)
		if failure != nil {
			b.failure = failure
			break
		}

		if v.Changed {
			*record = next
			b.Changed, b.Removed, b.Time = true, v.Removed, v.Time
			changes++
		}
		b.outcomes = append(b.outcomes, outcome)
		b.With = append(b.With, v.With...)

		for _, e := range v.With {
			bytes += len(e.Value)
		}
		if len(b.With) >= batchEntries || bytes >= batchBytes || time.Since(began) >= batchTime {
			break
		}
	}

	b.took = time.Since(began)
	if changes > 1 {
		b.Header = map[string]string{wire.HeaderCEChanges: strconv.Itoa(changes)}
	}
	return b
}

// runTask runs one task on a record that last changed at the given time. outcome is the op's error if the task
// has settled it, and failure is any other.
func (h *host) runTask(t task, record *core.Record, changed time.Time, room *spaceClaim) (v store.Decision, outcome, failure error) {
	before := *record
	var out core.Outcome
	var now time.Time

	outcome = t.refusal
	if outcome == nil {
		out, now, outcome = h.run(t.op, t.in, before, changed, t.body)
	}
	if outcome == nil {
		v, outcome = h.apply(record, t.in.Key, now, out)
	}

	outcome = h.explain(t.in.Key, outcome, true)
	entries, failure := t.settle(out.Reply, outcome)
	if failure != nil {
		return v, outcome, failure
	}
	if i := slices.IndexFunc(v.With, func(e store.Entry) bool { return e.Key == t.stored.Key }); i >= 0 {
		v.With[i] = following(t.stored, v.With[i]) // the handler has set or cancelled its own timer
	} else {
		v.With = append(v.With, entries...)
	}

	d := demandOf(before, *record, v)
	d.Load, d.Depth = max(d.Load-t.load, 0), max(t.in.Hops+t.in.Steps, 1)
	if outcome != nil { // a dead letter or a failure is a little larger than its request, and must not wait
		d.Load = 0
	}
	if !v.Changed {
		return v, outcome, room.add(d, 0)
	}
	return v, outcome, room.add(d, len(record.Value))
}

// checkTask returns an error if op, which has the given name or is nil, must not run for a stored request.
func checkTask(op *core.Op, name string, check func(*core.Op, []byte) error, body []byte, hops int) error {
	if op == nil {
		return errOtherBuild("has no op %s that changes a record", name)
	}
	if err := checkHops(hops); err != nil {
		return err
	}
	if err := check(op, body); err != nil {
		return errRejected(op.Name, err)
	}
	return nil
}

func checkHops(hops int) error {
	if hops > wire.HopsMax {
		return wire.Errorf(wire.HopLimitExceeded, "a chain of more than %d sends, reactions and immediate timers led to this one; check the function for a loop", wire.HopsMax)
	}
	return nil
}

// errRejected explains why the check of a stored request has failed. The build that stored it has accepted it.
func errRejected(op string, err error) error {
	if wire.AsError(err).Code == wire.Busy { // the check has not run
		return err
	}
	return errOtherBuild("rejects the request for %s: %s", op, wire.AsError(err).Message)
}

// errOtherBuild is the error for work that another build of the function has stored. It is retryable,
// because that build may run beside this one, or replace it.
func errOtherBuild(format string, args ...any) *wire.Error {
	return wire.Errorf(wire.Unavailable, "this build "+format, args...)
}
