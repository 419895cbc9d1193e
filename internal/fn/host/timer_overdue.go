package host

import (
	"bytes"
	"context"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/runtime/pulse"
	"muster/runtime/store"
	"muster/wire"
)

// This file stores the number of overdue timers for status. The registry would have to read all timers.

// overdue describes the timers that should have fired.
func (t *timers) overdue() wire.WaitingWork {
	t.mu.Lock()
	defer t.mu.Unlock()

	row := wire.WaitingWork{Kind: wire.WaitingTimers, Moved: t.firedAt}
	horizon := t.now().Add(-custom.OverdueAfter).UnixMilli()
	oldest := horizon
	count := func(key string, due int64) {
		if due <= horizon && !custom.IsInternalTimer(key) {
			row.Count++
			oldest = min(oldest, due)
		}
	}

	for key, due := range t.begun {
		count(key, due)
	}
	t.queue.byDue.visitUntil(horizon, 0, func(w *waiting) {
		if _, isCounted := t.begun[w.key]; !isCounted {
			count(w.key, w.due)
		}
	})

	row.Since = time.UnixMilli(oldest).UTC()
	if readTo := t.readTo.Load(); readTo != 0 && readTo < horizon/1000 {
		row.Cause = "those that were set after " + time.Unix(readTo, 0).UTC().Format(time.RFC3339) + " have not been read or counted yet"
	}
	return row
}

// visitUntil visits the timers that are due by a time, in the subtree at root.
func (h timerHeap) visitUntil(due int64, root int, visit func(*waiting)) {
	if root < len(h) && h[root].due <= due {
		visit(h[root])
		h.visitUntil(due, 2*root+1, visit)
		h.visitUntil(due, 2*root+2, visit)
	}
}

// reportOverdue keeps [custom.OverdueKey] up to date until ctx ends.
func (t *timers) reportOverdue(ctx context.Context) {
	for isAbsent := false; ctxtime.Sleep(ctx, pulse.Align(custom.OverdueAfter)); {
		if !t.preferred.Load() || !t.loaded.Load() {
			isAbsent = false
			continue
		}

		if row := t.overdue(); row.Count > 0 || !isAbsent {
			err := t.storeOverdue(ctx, row) // other checks report a bucket that is down or full
			isAbsent = err == nil && row.Count == 0
		}
	}
}

func (t *timers) storeOverdue(ctx context.Context, row wire.WaitingWork) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	stored, err := store.Read(ctx, t.bucket, custom.OverdueKey)
	if err != nil || row.Count == 0 && stored.Revision == 0 {
		return err
	}
	if row.Count == 0 {
		return t.bucket.Purge(ctx, custom.OverdueKey, stored.Revision)
	}

	value, err := encode("the overdue timers", row)
	isCurrent := bytes.Equal(value, stored.Value) && t.now().Sub(stored.Time) < custom.OverdueLifetime/2
	if err != nil || isCurrent {
		return err
	}
	return t.write(ctx, replacement(custom.OverdueKey, value))
}

// ended records that a timer needs no further attempt.
func (t *timers) ended(w *waiting) {
	t.mu.Lock()
	defer t.mu.Unlock()

	delete(t.begun, w.key)
	t.firedAt = t.now()
}

// forgetAll empties the queue, so that it can be loaded again.
func (t *timers) forgetAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.queue, t.begun = timerQueue{}, map[string]int64{}
}
