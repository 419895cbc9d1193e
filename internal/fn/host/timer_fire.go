package host

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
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
		err = t.drop(ctx, stored, t.letters.Unreadable(stored))
	case timer.Due.After(t.now()):
		return true // it was replaced, or the estimate of the server's clock has changed
	case name == compactTimer:
		err = t.compact(ctx, key, stored)
	default:
		outOfTime := w.failures > 0 && t.now().Sub(time.Unix(w.failingFrom, 0)) > store.TriggerWindow
		err = t.runDue(ctx, due{timer, stored, t.marker(stored.Key), key, byTimer + name}, outOfTime)
		if errors.Is(err, errReplaced) {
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
	endSpan := h.startSpan(&d.Trace, d.key, d.ID, ".", d.Op)
	t := h.dueTask(ctx, d, isLast)

	b, err := h.runTasks(ctx, []task{t})
	for err == nil && b.failure != nil {
		demand, lacksSpace := lackOfSpace(b.failure)
		if !lacksSpace || t.refusal != nil {
			err = cmp.Or(t.refusal, b.failure)
			break
		}
		t.refusal = h.space.awaitQueued(ctx, demand)
		b, err = h.runTasks(ctx, []task{t})
	}

	h.timers.handlerTime.Store(int64(b.took))
	switch {
	case errors.Is(err, errReplaced):
		endSpan(nil)
	case err != nil:
		endSpan(err)
	default:
		endSpan(b.outcomes[0])
		h.finished.add(wire.WaitingTimers, 1)
		if b.outcomes[0] != nil {
			h.log.Warn("timer failed", "key", d.key, "timer", d.by, "cause", b.outcomes[0])
		}
	}
	return err
}

func (h *host) dueTask(ctx context.Context, d due, isLast bool) task {
	t := task{
		stored: d.stored, origin: store.Origin{By: d.by, Cause: d.ID, Hops: d.Hops, Trace: d.Trace},
		in: core.Input{Key: d.key, ID: runID(d.ID), Hops: d.Hops, Trace: d.Trace}, body: d.Body,
	}
	if op := h.def.Ops[d.Op]; op != nil && op.Kind != core.ReadOnly {
		t.op = op
	}
	t.refusal = checkTask(t.op, d.Op, (*core.Op).Check, d.Body, d.Hops)

	if !strings.HasPrefix(d.by, byTimer) {
		// A late tick stands for all that are due. The next tick identifies the latest of them.
		h.loadSeed(ctx)
		t.in.ID = h.seededID(string(d.next.Value))
	}

	t.settle = func(_ []byte, err error) ([]store.Entry, error) {
		next := following(d.stored, d.next)
		if err == nil {
			return []store.Entry{next}, nil
		}

		e := wire.AsError(err)
		if e.Retryable() && !isLast {
			return nil, e
		}
		failure := &core.Failure{Code: e.Code, Message: strings.Replace(d.by, ":", " ", 1) + ": " + e.Message}
		letter := h.def.To(core.Message{ID: d.ID, Body: d.Body, Created: d.Due, Failure: failure}, d.Op, d.key)
		entry, err := outboxEntry([]core.Message{letter})
		return []store.Entry{next, entry}, err
	}
	return t
}

// marker returns the entry that removes a timer which fires. A single server syncs its disk for each marker
// that expires, and stores nothing meanwhile, so those of a backlog expire over a longer time.
func (t *timers) marker(key string) store.Entry {
	const spacing, maxSpread = 100 * time.Millisecond, time.Hour

	e := removal(key)
	spread := min(time.Duration(t.firing.Len())*spacing, maxSpread)
	e.TTL += rand.N(spread + 1).Truncate(time.Second)
	return e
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
