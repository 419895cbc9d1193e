package host

import (
	"context"
	"slices"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/custom"
	"muster/internal/release"
	"muster/runtime/pulse"
	"muster/runtime/store"
)

// This file tells a node whether it may stop a replica. It reads the background work from storage, so
// the answer also covers what a replica on a failed node has left undone.

const (
	// maxIdleTimers keeps a replica running whose timers would take long to load again.
	maxIdleTimers = 10_000
	// maxIdle is the longest stop. Each start also restores the stored schemas, and saves the reactions' cursors.
	maxIdle = time.Hour
)

// IdleFor returns for how long the function has no background work, unless its streams change. It
// returns 0 if it has work now, or if that is unknown.
func (r *Replica) IdleFor(ctx context.Context) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	if report := r.latest.Load(); report == nil || len(report.Problems) > 0 || r.problems.isBusy() || r.index.isUpdating.Load() {
		return 0
	}
	if entry, err := r.bucket.After(ctx, outboxPrefix+"*", 0); err != nil || entry.Revision != 0 {
		return 0
	}
	if hasWork, err := r.hasPendingKeys(ctx); err != nil || hasWork {
		return 0
	}
	now := r.now()
	due := []time.Time{now.Add(maxIdle), r.timers.nextDue(now.Add(maxIdle)), r.nextExpiry(ctx, now)}
	for _, s := range r.def.Schedules {
		var tick custom.Tick
		if !r.readJSON(ctx, custom.SchedulePrefix+s.ID(), &tick) {
			return 0
		}
		due = append(due, tick.Due)
	}
	for _, reaction := range r.reactions {
		var cursor custom.Cursor
		if !r.readJSON(ctx, cursorPrefix+reaction.kind, &cursor) {
			return 0
		} else if page, err := reaction.read(ctx, custom.EventQuery{After: &cursor}); err != nil || len(page.Events) > 0 || page.More || page.Gap {
			return 0
		}
	}
	if first := slices.MinFunc(due, time.Time.Compare); first.After(now) {
		return first.Sub(now)
	}
	return 0
}

// IsWorking reports whether this replica runs a handler, a fetch or an effect, which a stop could interrupt.
func (r *Replica) IsWorking() bool {
	r.problems.mu.Lock()
	defer r.problems.mu.Unlock()
	return len(r.problems.running) > 0
}

// isQuiet reports whether the replica's node lets it poll less often.
func (h *host) isQuiet() bool { return h.isHosted && h.bus.Account().Link().Placement().Quiet }

// readyPause returns the time until the next report of a ready replica. The registry does not store the
// reports of a hosted one, so they cannot expire.
func (r *reporter) readyPause() time.Duration {
	isSettled := len(r.latest.Load().Problems) == 0 && !r.problems.isBusy() && r.lacksLevel(release.Current) == nil
	if r.isQuiet() && isSettled {
		return 3 * custom.ReportInterval
	}
	return custom.ReportInterval
}

// checkPause returns the pause between two checks for work. Those of a node's quiet replicas all end at
// the same time, because waking the process costs more than a check.
func (h *host) checkPause(usual time.Duration) time.Duration {
	const quietPause = 250 * time.Millisecond
	if h.isQuiet() {
		return pulse.Align(quietPause)
	}
	return usual
}

func (h *host) readJSON(ctx context.Context, key string, into any) bool {
	stored, err := store.Read(ctx, h.bucket, key)
	return err == nil && json.Unmarshal(stored.Value, into) == nil
}

// nextDue returns when the first timer is due, or limit if that is earlier. It returns the zero time if the
// replica should keep running.
func (t *timers) nextDue(limit time.Time) time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case !t.loaded.Load() || t.firing.Len() > 0 || len(t.queue.byDue) > maxIdleTimers:
		return time.Time{}
	case len(t.queue.byDue) > 0 && time.UnixMilli(t.queue.byDue[0].due).Before(limit):
		return time.UnixMilli(t.queue.byDue[0].due)
	}
	return limit
}

// nextExpiry returns when to sweep again. The oldest revision may be that of a record which has changed
// since, so it gives only a lower bound.
func (r *Replica) nextExpiry(ctx context.Context, now time.Time) time.Time {
	if r.def.Expiry == 0 {
		return now.Add(maxIdle)
	}
	bucket, err := r.extent(ctx)
	if err != nil {
		return time.Time{}
	}
	oldest, err := r.recordAfter(ctx, bucket, 0)
	switch expires := oldest.Time.Add(r.def.Expiry); {
	case err != nil:
		return time.Time{}
	case oldest.Revision == 0:
		return now.Add(maxIdle)
	case expires.After(now):
		return expires
	case time.Since(r.opened) < 3*minSweepPause: // the sweep may not have begun
		return time.Time{}
	}
	return now.Add(max(r.def.Expiry/10, maxSweepPause))
}

// isBusy reports whether the user's code is running, or background work is being retried.
func (p *problems) isBusy() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.running)+len(p.failing) > 0
}
