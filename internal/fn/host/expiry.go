package host

import (
	"context"
	"maps"
	"slices"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/fn/core"
	"muster/internal/parallel"
	"muster/runtime/store"
	"muster/wire"
)

// This file deletes the records that have expired. Ops treat such a record as missing whether or not it
// has been deleted, so the deletion may be late. The bucket holds its revisions in the order of their
// times, so the sweep reads each once, when it is old enough, and needs no state per key.

const (
	byExpiry = "expiry"
	// The shortest and longest pause between two sweeps.
	minSweepPause, maxSweepPause = time.Second, time.Minute
)

// expire runs until ctx ends.
func (h *host) expire(ctx context.Context) {
	f := follower{host: h, filter: "*"}
	for pause := minSweepPause; h.def.Expiry > 0 && ctxtime.Sleep(ctx, pause); {
		if pause = minSweepPause; !h.preferred.Load() {
			continue
		}
		revisions, now := f.next(ctx), h.now()
		old := revisions
		if i := slices.IndexFunc(revisions, func(r wire.Revision) bool { return !h.def.Expired(r.Time, now) }); i >= 0 {
			old, pause = revisions[:i], min(max(revisions[i].Time.Add(h.def.Expiry).Sub(now), minSweepPause), maxSweepPause)
		} else if len(old) > 0 {
			pause = 0
		}
		if len(old) == 0 {
			continue
		}
		err := h.deleteExpired(ctx, old)
		if ctx.Err() == nil {
			h.problems.attempted(byExpiry, "deleting expired records", err)
		}
		if err == nil {
			f.after = old[len(old)-1].Revision
		} else {
			pause = minSweepPause
		}
	}
}

// deleteExpired deletes the records whose last revision is one of the given ones.
func (h *host) deleteExpired(ctx context.Context, revisions []wire.Revision) error {
	last := map[string]wire.Revision{}
	for _, r := range revisions {
		last[r.Key] = r
	}
	candidates := slices.DeleteFunc(slices.Collect(maps.Values(last)), func(r wire.Revision) bool { return r.Marker || !isToken(r.Key) })
	return parallel.ForEach(len(candidates), parallel.MaxReads, func(i int) error {
		ctx, cancel := context.WithTimeout(ctx, fireTimeout)
		defer cancel()
		old := candidates[i]
		result, err := h.records.UpdateAlone(ctx, old.Key, store.Origin{By: byExpiry}, func(record *core.Record, at store.Position) (store.Decision, error) {
			if at.Revision != old.Revision {
				return store.Decision{}, nil
			}
			return h.apply(record, core.KeyOf(old.Key), h.now(), core.Outcome{Changed: true, Actions: core.Actions{Deleted: true}})
		})
		if err != nil && wire.AsError(err).Code == wire.CorruptRecord { // an unreadable record is never overwritten
			return nil
		} else if result.Changed {
			h.wrote(result.Revision, timerKeys)
		}
		return err
	})
}
