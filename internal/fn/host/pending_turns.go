package host

import (
	"context"
	"errors"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/fn/core"
	"muster/internal/fn/pending"
	"muster/internal/lanes"
	"muster/internal/parallel"
	"muster/runtime/backoff"
	"muster/runtime/store"
	"muster/wire"
)

// This file has what the turns of all pending keys share, and the turn of those that become triggers.

// loaded is an entry with its work.
type loaded struct {
	*entry
	pending.Work
}

// name describes the work for an operator.
func (l loaded) name() string {
	if l.Failure != nil {
		return "a dead letter"
	}
	return l.Request.Name()
}

func (e *entry) stored() wire.Revision { return wire.Revision{Key: e.Key, Revision: e.Revision} }

// takeTurn loads the first entries of a lane, and passes those that are unfinished to carryOut.
func (t *term) takeTurn(route pending.Route, entries []*entry, carryOut func(context.Context, []loaded) lanes.Result) lanes.Result {
	ctx := t.turnsCtx
	all, skipped, err := t.loadFirst(ctx, entries)
	if err != nil {
		t.stall(ctx, entries[0], err)
		return lanes.Result{}
	}

	var result lanes.Result
	if len(all) > 0 {
		result = carryOut(ctx, all)
	}
	if ctx.Err() == nil { // an earlier holder may purge their markers before this one has read them
		t.forget(all[:result.Finished])
	}
	t.finished.addPending(route, result.Finished)
	result.Finished += skipped

	for _, e := range entries[:result.Finished] {
		t.problems.attempted(e.Key, "", nil)
		if e.outcome != nil {
			close(e.outcome.done)
		}
	}
	return result
}

func (t *term) forget(finished []loaded) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range finished {
		t.index.Forget(l.Item)
	}
}

// loadFirst skips the entries that have finished by other means, and loads those up to the next such one.
func (t *term) loadFirst(ctx context.Context, entries []*entry) (all []loaded, skipped int, err error) {
	var revisions []wire.Revision
	var missing []int

	t.mu.Lock()
	for i, bytes := 0, 0; i < len(entries) && bytes < batchBytes; i++ {
		e := entries[i]
		r := e.stored()
		r.Value = t.index.Value(e.Item)
		if r.Value == nil && t.index.Has(e.Item) && e.outcome == nil {
			missing = append(missing, i)
		}
		revisions = append(revisions, r)
		bytes += e.Size
	}
	t.mu.Unlock()

	err = parallel.ForEach(len(missing), parallel.MaxReads, func(i int) (err error) {
		revisions[missing[i]], err = t.reread(ctx, entries[missing[i]])
		return err
	})
	if err != nil {
		return nil, 0, err
	}

	t.mu.Lock()
	for _, i := range missing {
		t.index.Keep(entries[i].Item, revisions[i].Value)
	}
	t.mu.Unlock()

	for i, r := range revisions {
		switch w := t.workOf(entries[i], r); {
		case w != nil:
			all = append(all, loaded{entries[i], *w})
		case len(all) > 0:
			return all, skipped, nil
		default:
			skipped++
		}
	}
	return all, skipped, nil
}

// workOf returns nil if an entry needs no attempt. r is its revision.
func (t *term) workOf(e *entry, r wire.Revision) *pending.Work {
	if t.isFinished(e) {
		return nil
	}
	if e.outcome != nil {
		return e.outcome.work.Load()
	}
	r.Time = t.bucket.Made() // the dead letter of an unreadable key must have the same id in every attempt
	return new(t.decode(r, e.isRestored))
}

// reread reads an entry's key, and removes the entry from the index if the key has been replaced.
func (t *term) reread(ctx context.Context, e *entry) (wire.Revision, error) {
	current, err := store.Read(ctx, t.bucket, e.Key)
	if err != nil || current.Revision == e.Revision {
		return current, err
	}

	// A leader that was just elected or deposed may lack the key. One that has a later revision of any key has
	// had this one too, and the renewals of the lease provide such a revision.
	if current.Revision < e.Revision {
		reading, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		next, err := t.bucket.After(reading, ">", e.Revision-1)
		if next.Revision == e.Revision && next.Key == e.Key {
			return next, nil
		}
		if next.Revision == 0 {
			return next, wire.Errorf(wire.Unavailable, "the leader of bucket %s has not caught up", t.bucket.Bucket()).Because(err)
		}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.index.Forget(e.Item)
	return current, nil
}

func (t *term) isFinished(e *entry) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.index.Has(e.Item)
}

// failed records that an attempt at some work has failed. A wait for space is normal while a backlog drains, so
// it is not a problem. Status reports the work as stalled if nothing moves.
func (t *term) failed(l loaded, err error) {
	t.noteCause(l.entry, err)
	if errors.Is(err, errNoSpace) {
		t.problems.attempted(l.Key, "", nil)
		return
	}
	t.problems.record(l.Key, l.name(), time.Now().Add(l.Created.Sub(t.now())), err)
}

func (t *term) noteCause(e *entry, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.index.Failed(e.Item, wire.OneLine(wire.AsError(err).Message))
}

// stall pauses a lane after a failure that says nothing about its first entry, so that the lane keeps its order.
func (t *term) stall(ctx context.Context, e *entry, err error) {
	t.noteCause(e, err)
	select {
	case <-ctx.Done():
	case <-t.ended:
	case <-time.After(backoff.After(int(e.stalls), measurePause, time.Second)):
	}
	e.stalls++
}

// writeFailed stalls a lane whose keys could not be replaced.
func (t *term) writeFailed(ctx context.Context, all []loaded, err error) lanes.Result {
	if !errors.Is(err, errReplaced) && !isConflict(err) {
		t.failed(all[0], err)
		t.stall(ctx, all[0].entry, err)
		return lanes.Result{}
	}

	// After an error, the next turn has the same conflict and reads again.
	_ = parallel.ForEach(len(all), parallel.MaxReads, func(i int) error {
		_, err := t.reread(ctx, all[i].entry)
		return err
	})
	ctxtime.Sleep(ctx, measurePause)
	return lanes.Result{}
}

// publishTurn stores work in the stream of triggers or of dead letters, and then removes its keys. If the
// replica dies in between, the ids identify the copies.
func (t *term) publishTurn(ctx context.Context, all []loaded) lanes.Result {
	messages := make([]core.Message, len(all))
	for i, l := range all {
		messages[i] = l.Message
	}

	published, err := t.publishInOrder(ctx, messages)
	if published == 0 {
		return t.writeFailed(ctx, all, err)
	}

	markers := make([]store.Entry, published)
	for i := range markers {
		markers[i] = all[i].marker()
	}
	if err := t.write(ctx, markers...); err != nil {
		return t.writeFailed(ctx, all[:published], err)
	}
	return lanes.Result{Finished: published}
}

func (e *entry) marker() store.Entry {
	marker := following(e.stored(), removal(e.Key))
	marker.TTL = pending.MarkerTTL
	return marker
}

// replacedBy returns the entry that replaces a pending key with next, or removes it if next is nil.
func (e *entry) replacedBy(next *core.Message) (store.Entry, error) {
	if next == nil {
		return e.marker(), nil
	}
	value, err := encode("the outcome", next)
	return following(e.stored(), replacement(e.Key, value)), err
}

// mayRetry reports whether work that has failed with err gets another attempt.
func (h *host) mayRetry(w pending.Work, err error) bool {
	return err != nil && wire.AsError(err).Retryable() && h.now().Sub(w.Created) < store.TriggerWindow-lastAttemptWithin
}

// sequel returns what follows work that has ended with a result or with err: the request for its result op or
// failure op, a dead letter, or nil.
func (h *host) sequel(w pending.Work, result []byte, err error) *core.Message {
	var failure *wire.Error
	if err != nil {
		failure = wire.AsError(err)
	}

	in := w.Input()
	in.Time = h.now()
	messages, isHandled, err := h.def.Outcome(w.Request, in, result, failure)
	switch {
	case err != nil:
		return new(h.letters.Dead(w.Message, wire.AsError(err)))
	case !isHandled:
		return new(h.letters.Dead(w.Message, failure))
	case len(messages) == 0:
		return nil
	}
	return &messages[0]
}
