package host

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/fn/core"
	"muster/runtime/store"
	"muster/wire"
)

const (
	fireTimeout = 10 * time.Second

	// compactTimer is the timer that frees the storage of a deleted record. A user's timer cannot have
	// this name.
	compactTimer = "_compact"
	// compactAfter outlasts any retry of a write that expects the key to have no revision.
	compactAfter = 10 * time.Minute

	byTimer = "timer:" // followed by the timer's name, it is the author of the change
)

// errNotDue means that a timer was cancelled, replaced or fired by another replica.
var errNotDue = errors.New("the timer is not due")

// fire makes one attempt to fire a timer, and reports whether another one is needed.
func (t *timers) fire(parent context.Context, w *waiting) (again bool) {
	ctx, cancel := context.WithTimeout(parent, fireTimeout)
	defer cancel()
	stored, err := store.Read(ctx, t.bucket, w.key)
	var timer core.Timer
	key, name := splitTimerKey(w.key)
	switch {
	case err != nil:
	case stored.Revision == 0:
		return w.failures == 0 // check twice, because a deposed leader may not have the timer yet
	case stored.Marker:
	case json.Unmarshal(stored.Value, &timer) != nil:
		err = t.drop(ctx, stored, t.unreadable(stored))
	case timer.Due.After(t.now()):
		return true // it was replaced, or the estimate of the server's clock has changed
	case name == compactTimer:
		err = t.compact(ctx, key, stored)
	default:
		outOfTime := w.failures > 0 && t.now().Sub(time.Unix(w.failingFrom, 0)) > store.TriggerWindow
		if err = t.runDue(ctx, due{timer, stored, removal(stored.Key), key, byTimer + name}, outOfTime); errors.Is(err, errNotDue) {
			return true // the next attempt finds out what has happened
		}
	}
	if parent.Err() == nil {
		t.problems.attempted(w.key, "a timer", err)
	}
	return err != nil
}

// due is a timer or a tick whose time has come.
type due struct {
	core.Timer
	stored wire.Revision // as it was read
	next   store.Entry   // replaces stored, in the same write as the op's change
	key    string        // of the record
	by     string        // the author of the change, as KIND:NAME
}

// runDue runs the op of d. If that fails for good, or isLast is true, it stores a dead letter instead.
func (h *host) runDue(ctx context.Context, d due, isLast bool) error {
	d.next = following(d.stored, d.next)
	endSpan := h.startSpan(&d.Trace, d.key, d.ID, ".", d.Op)
	isStored, err := h.runOp(ctx, d)
	if isStored || errors.Is(err, errNotDue) {
		endSpan(nil)
		return err
	}
	endSpan(err)
	if err == nil { // the record needs no new revision
		return h.write(ctx, d.next)
	}
	e := wire.AsError(h.explain(d.key, err, true))
	if e.Retryable() && !isLast {
		return e
	}
	h.log.Warn("timer failed", "key", d.key, "timer", d.by, "cause", e)
	failure := &core.Failure{Code: e.Code, Message: strings.Replace(d.by, ":", " ", 1) + ": " + e.Message}
	return h.enqueue(ctx, []core.Message{h.def.To(core.Message{ID: d.ID, Body: d.Body, Created: d.Due, Failure: failure}, d.Op, d.key)}, d.next)
}

// runOp runs the op of d, and reports whether it has stored a change together with d.next.
func (h *host) runOp(ctx context.Context, d due) (isStored bool, err error) {
	op := h.def.Ops[d.Op]
	switch {
	case op == nil || op.Kind == core.ReadOnly:
		return false, errOtherBuild("has no op %s that changes a record", d.Op)
	case d.Hops > wire.HopsMax:
		return false, wire.Errorf(wire.HopLimitExceeded, "a chain of more than %d sends and immediate timers led to this one; check the function for a loop", wire.HopsMax)
	}
	if err := op.Check(d.Body); err != nil {
		return false, errOtherBuild("rejects the request for %s: %s", d.Op, wire.AsError(err).Message)
	}
	in := core.Input{Key: d.key, ID: runID(d.ID), Hops: d.Hops, Trace: d.Trace}
	if !strings.HasPrefix(d.by, byTimer) {
		// A late tick stands for all that are due. The next tick identifies the latest of them.
		h.loadSeed(ctx)
		in.ID = h.seededID(string(d.next.Value))
	}
	origin, runs := store.Origin{By: d.by, Cause: d.ID, Hops: d.Hops, Trace: d.Trace}, 0
	result, err := h.records.UpdateAlone(ctx, wire.EscapeKey(d.key), origin, func(record *core.Record, at store.Position) (v store.Decision, err error) {
		// A conflict may have been on the timer, in which case no further attempt could succeed.
		if runs++; runs > 1 {
			if current, err := store.Read(ctx, h.bucket, d.stored.Key); err != nil || current.Revision != d.stored.Revision {
				return v, cmp.Or(err, errNotDue)
			}
		}
		out, now, err := h.run(op, in, *record, at.Time, d.Body)
		if err == nil {
			v, err = h.apply(record, d.key, now, out)
		}
		if i := slices.IndexFunc(v.With, func(e store.Entry) bool { return e.Key == d.stored.Key }); i >= 0 {
			v.With[i] = following(d.stored, v.With[i]) // the handler has set or cancelled the timer
		} else {
			v.With = append(v.With, d.next)
		}
		return v, err
	})
	if err == nil && result.Changed {
		h.wrote(result.Revision)
	}
	return err == nil && result.Changed, err
}

// errOtherBuild is the error for work that another build of the function has stored. It is retryable,
// because that build may run beside this one, or replace it.
func errOtherBuild(format string, args ...any) *wire.Error {
	return wire.Errorf(wire.Unavailable, "this build "+format, args...)
}

// drop removes a timer, unless it has changed, and adds messages to the outbox in the same write.
func (h *host) drop(ctx context.Context, stored wire.Revision, messages ...core.Message) error {
	return h.enqueue(ctx, messages, following(stored, removal(stored.Key)))
}

// compact erases the history of a record that is still deleted, once it has become events.
func (t *timers) compact(ctx context.Context, key string, timer wire.Revision) error {
	last, err := store.Read(ctx, t.bucket, wire.EscapeKey(key))
	if err == nil && last.Marker {
		if copied, _ := t.bucket.Taken(); copied < last.Revision {
			return wire.Errorf(wire.Unavailable, "the deletion of %s has not become an event yet", key)
		}
		err = t.bucket.Purge(ctx, wire.EscapeKey(key), last.Revision)
	}
	if err != nil {
		return err
	}
	return t.drop(ctx, timer)
}
