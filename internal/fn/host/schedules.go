package host

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/runtime/backoff"
	"muster/runtime/store"
	"muster/wire"
)

// This file runs schedules. A schedule's next tick is a key of the bucket. As for a timer, one atomic
// write stores the op's change and replaces the tick, provided that the tick is unchanged. A replica
// looks only at the schedules of its own build.

const (
	bySchedule = "schedule:" // followed by the op, it is the author of the change
	// tickRecheck limits the sleep until a tick, because a restore can change the stored one.
	tickRecheck = time.Minute
	// abandonedAfter is how long a tick must be overdue while this replica runs to show that no build with
	// its schedule is left.
	abandonedAfter = 10 * time.Minute
	replacedAfter  = 12 * time.Second
)

// runSchedules runs until ctx ends.
func (h *host) runSchedules(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	for _, s := range h.def.Schedules {
		all.Go(func() { h.runSchedule(ctx, s) })
	}
	// A hosted replica may never run for abandonedAfter. It replaces every version that started before it.
	if started := h.now(); h.isHosted && ctxtime.Sleep(ctx, replacedAfter) && h.preferred.Load() {
		h.dropTicks(ctx, func(stored wire.Revision, _ custom.Tick) bool { return stored.Time.Before(started) })
	}
	for ctxtime.Sleep(ctx, abandonedAfter) {
		if h.preferred.Load() && !h.isPaused() {
			h.dropTicks(ctx, func(_ wire.Revision, tick custom.Tick) bool { return h.now().Sub(tick.Due) > abandonedAfter })
		}
	}
}

func (h *host) runSchedule(ctx context.Context, s core.Schedule) {
	var failingSince time.Time
	for failures := 0; ; {
		wait, err := h.tick(ctx, s, failures > 0 && time.Since(failingSince) > store.TriggerWindow)
		if _, isConflict := errors.AsType[*store.Conflict](err); isConflict || errors.Is(err, errReplaced) {
			wait, err = pollInterval, nil // another replica was first
		}
		if ctx.Err() == nil {
			h.problems.attempted(s.ID(), "the schedule of "+s.Op, err)
		}
		if err == nil {
			failures = 0
		} else if wait, failures = backoff.After(failures, 250*time.Millisecond, 30*time.Second), failures+1; failures == 1 {
			failingSince = time.Now()
		}
		if !ctxtime.Sleep(ctx, wait) {
			return
		}
	}
}

// tick applies the stored tick of s if it is due, and returns how long to wait until the next call.
func (h *host) tick(ctx context.Context, s core.Schedule, isLast bool) (wait time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, fireTimeout)
	defer cancel()
	if h.bucket.Made().IsZero() { // the registry has yet to create the bucket
		return pollInterval, nil
	}
	key := custom.SchedulePrefix + s.ID()
	stored, err := store.Read(ctx, h.bucket, key)
	if err != nil {
		return 0, err
	}
	now := h.now()
	value, err := encode("the next tick", s.Next(now))
	if err != nil {
		return 0, err
	}
	next := replacement(key, value)
	var tick custom.Tick
	switch {
	case stored.Absent():
		return 0, h.write(ctx, following(stored, next))
	case json.Unmarshal(stored.Value, &tick) != nil:
		return 0, h.enqueue(ctx, []core.Message{h.letters.Unreadable(stored)}, following(stored, next))
	case tick.Due.After(now):
		return min(tick.Due.Sub(now), tickRecheck), nil
	case h.isPaused(), !h.preferred.Load() && now.Sub(tick.Due) < standbyDelay:
		return time.Second, nil
	}
	timer := core.Timer{ID: "tick-" + s.ID() + "-" + strconv.FormatInt(tick.Due.Unix(), 10), Due: tick.Due, Op: s.Op, Body: []byte(core.TickBody)}
	return 0, h.runDue(ctx, due{timer, stored, next, s.Key, bySchedule + s.Op}, isLast)
}

// dropTicks removes the abandoned ticks of schedules that only other builds have. After an error, the next
// call does the rest.
func (h *host) dropTicks(ctx context.Context, isAbandoned func(wire.Revision, custom.Tick) bool) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	for stored := (wire.Revision{}); ; {
		var err error
		if stored, err = h.bucket.After(ctx, custom.ScheduleKeys, stored.Revision); err != nil || stored.Revision == 0 {
			return
		}
		isOwn := slices.ContainsFunc(h.def.Schedules, func(s core.Schedule) bool { return custom.SchedulePrefix+s.ID() == stored.Key })
		var tick custom.Tick
		if !isOwn && json.Unmarshal(stored.Value, &tick) == nil && isAbandoned(stored, tick) && h.drop(ctx, stored) != nil {
			return
		}
	}
}
