package backlog

import (
	"context"
	"errors"
	"time"

	"muster/internal/custom"
	"muster/wire"
)

// This file deletes the waiting work of a paused function. It purges, and so needs no free space. The write that
// applies a pending key or a timer is conditional on it, so one that is purged has no further consequences.

// ScanTimers visits the revisions of the function's timers in order, with their whole subjects as keys.
type ScanTimers func(visit func(wire.Revision)) (isComplete bool, err error)

// Drop deletes the waiting work. After an error, it may have deleted some.
func (b Backlog) Drop(ctx context.Context, scanTimers ScanTimers) (wire.Dropped, error) {
	d := wire.Dropped{Function: b.function}
	if err := b.checkPermission(ctx); err != nil {
		return d, err
	}
	counted, isPartial, err := b.pendingKeys(ctx)
	if err != nil {
		return d, err
	}

	var cursors, summaries uint64
	inBucket := func(filter string) string { return wire.KeySubject(b.bucket, filter) }
	for _, p := range []struct {
		stream, filter string
		purged         *uint64
	}{
		{custom.SourceStream(b.function), ">", &d.Messages},
		{b.stream, inBucket(custom.OutboxPrefix + "*"), &d.Outbox},
		{wire.StreamTriggers, wire.TriggersOf(b.function), &d.Triggers},
		{wire.StreamTriggers, wire.TriggersOf(custom.Jobs(b.function)), &d.Jobs},
		{b.stream, inBucket(custom.PendingKeys), &d.Pending},
		{b.stream, inBucket(custom.CursorPrefix + "*"), &cursors}, // a reaction without one begins after the last event
		{b.stream, inBucket(custom.LeaseKey), &summaries},
		{b.stream, inBucket(custom.OverdueKey), &summaries},
	} {
		*p.purged, err = b.purge(ctx, p.stream, p.filter, 0)
		if err != nil {
			return d, err
		}
	}
	if !isPartial { // the purge has also counted the markers of finished work
		d.Pending = min(d.Pending, counted.count())
	}

	// A write wakes an idle hosted function, which must store new cursors before the next event.
	if cursors > 0 {
		_, err := b.replace(ctx, custom.PendingPrefix+"drop.1", 0, nil)
		if err != nil && !errors.Is(err, errChanged) {
			return d, err
		}
	}

	d.Timers, d.Unfinished, err = b.dropTimers(ctx, scanTimers)
	d.Changed = d.Pending+d.Triggers+d.Jobs+d.Messages+d.Outbox+d.Timers+cursors > 0

	// A job that is running can store its result until its replica has noticed the drop.
	d.Unfinished = d.Unfinished || d.Jobs > 0
	return d, err
}

func (b Backlog) dropTimers(ctx context.Context, scanTimers ScanTimers) (dropped uint64, isUnfinished bool, err error) {
	plan := newTimerPlan(b.now())
	isComplete, err := scanTimers(func(r wire.Revision) {
		r.Key = wire.SubjectKey(b.bucket, r.Key)
		plan.add(r)
	})
	if err != nil {
		return 0, false, err
	}

	deadline, _ := ctx.Deadline()
	margin := time.Until(deadline) / 2 // for the last purge, and to tell the replicas
	for _, p := range plan.purges() {
		if dropped > 0 && time.Until(deadline) < margin {
			return dropped, true, nil
		}
		if _, err := b.purgeKeys(ctx, p.filter, p.through); err != nil {
			return dropped, false, err
		}
		dropped += p.timers
	}

	if !isComplete && dropped == 0 {
		return 0, false, wire.Errorf(wire.Unavailable, "the other waiting work of %s is deleted, but its timers could not all be read in time; try again, with a timeout of a minute", b.function)
	}
	return dropped, !isComplete, nil
}
