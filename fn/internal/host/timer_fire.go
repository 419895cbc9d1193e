package host

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nuid"

	"muster/fn/internal/core"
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
		err = t.runOp(ctx, stored, timer)
		outOfTime := w.failures > 0 && t.now().Sub(time.Unix(w.failingFrom, 0)) > store.TriggerWindow
		if errors.Is(err, errNotDue) {
			return true // the next attempt finds out what has happened
		} else if e := wire.AsError(err); err != nil && (!e.Retryable() || outOfTime) {
			t.log.Warn("timer failed", "key", key, "timer", name, "cause", err)
			err = t.drop(ctx, stored, core.Message{
				ID: timer.ID, Queue: t.def.Name, Op: timer.Op, Keys: []string{key}, Body: timer.Body, Created: timer.Due,
				Failure: &core.Failure{Code: e.Code, Message: "timer " + name + ": " + e.Message},
			})
		}
	}
	if parent.Err() == nil {
		t.problems.attempted(w.key, "a timer", err)
	}
	return err != nil
}

// runOp runs the op of a timer that was read as stored, and removes the timer in the same write.
func (t *timers) runOp(ctx context.Context, stored wire.Revision, timer core.Timer) error {
	key, name := splitTimerKey(stored.Key)
	op := t.def.Ops[timer.Op]
	switch {
	case op == nil:
		return wire.Invalid("", "the function has no op %s", timer.Op)
	case timer.Hops > wire.HopsMax:
		return wire.Errorf(wire.HopLimitExceeded, "a chain of more than %d sends and immediate timers led to this one; check the function for a loop", wire.HopsMax)
	}
	if err := op.Check(timer.Body); err != nil {
		return err
	}
	in := core.Input{Key: key, ID: nuid.Next(), Time: t.now(), Hops: timer.Hops}
	origin, runs := store.Origin{By: byTimer + name, Cause: timer.ID, Hops: timer.Hops}, 0
	result, err := t.records.UpdateAlone(ctx, key, origin, func(record *core.Record, _ store.Position) (v store.Decision, err error) {
		// A conflict may have been on the timer, in which case no further attempt could succeed.
		if runs++; runs > 1 {
			if current, err := store.Read(ctx, t.bucket, stored.Key); err != nil || current.Revision != stored.Revision {
				return v, cmp.Or(err, errNotDue)
			}
		}
		out, err := op.Run(t.def, in, *record, timer.Body)
		if err != nil {
			return v, err
		}
		v = t.apply(record, in, out, "")
		i := slices.IndexFunc(v.With, func(e store.Entry) bool { return e.Key == stored.Key })
		if i < 0 { // the handler has not set the timer again
			i, v.With = len(v.With), append(v.With, timerEntry(stored.Key, nil))
		}
		v.With[i].Follows, v.With[i].Unconditional = stored.Revision, false
		return v, nil
	})
	if err == nil && !result.Changed { // the record needs no new revision
		return t.drop(ctx, stored)
	} else if err == nil {
		t.wrote(result.Revision)
	}
	return err
}

// drop removes a timer, unless it has changed, and adds messages to the outbox in the same write.
func (t *timers) drop(ctx context.Context, stored wire.Revision, messages ...core.Message) error {
	marker := timerEntry(stored.Key, nil)
	marker.Follows, marker.Unconditional = stored.Revision, false
	if len(messages) == 0 {
		return t.write(ctx, marker)
	}
	return t.write(ctx, outboxEntry(messages, ""), marker)
}

// compact erases the history of a record that is still deleted, once it has become events.
func (t *timers) compact(ctx context.Context, key string, timer wire.Revision) error {
	last, err := store.Read(ctx, t.bucket, key)
	if err == nil && last.Marker {
		if copied, _ := t.bucket.Taken(); copied < last.Revision {
			return wire.Errorf(wire.Unavailable, "the deletion of %s has not become an event yet", key)
		}
		err = t.bucket.Purge(ctx, key, last.Revision)
	}
	if err != nil {
		return err
	}
	return t.drop(ctx, timer)
}
