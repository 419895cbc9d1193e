package registry

import (
	"context"
	"errors"
	"fmt"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/health"
	"muster/internal/reserve"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file grows the source streams, and keeps what was refused unseen for status.

// sourceSweep is the time between two checks of the source streams of functions that users run.
const sourceSweep = 10 * time.Second

// sweepSources grows source streams until ctx ends. A running replica asks sooner, and a node starts a
// hosted function for its messages, so this matters only for other functions while they are down.
func (r *registry) sweepSources(ctx context.Context) {
	for ctxtime.Sleep(ctx, sourceSweep) {
		if r.bus.Bucket(spec.Functions).Usable() != nil {
			continue
		}

		// After a failure the next sweep tries again, and status shows a stream that stays too small.
		sweep, cancel := context.WithTimeout(ctx, sourceSweep)
		functions, _ := r.entries.Keys(sweep)
		for _, function := range functions {
			_ = r.growSource(sweep, function)
		}
		cancel()
	}
}

// sourcePlan is the next step for a source stream.
type sourcePlan struct {
	stream *runtime.StreamInfo // nil if the function has none
	usage  reserve.Source
	limit  int64  // that it can have now
	remedy string // for a stream that is full
}

// growSource raises the limit of a function's source stream as needed. It records that the stream is full.
func (r *registry) growSource(ctx context.Context, function string) error {
	plan, err := r.planSource(ctx, function)
	if err != nil {
		return err
	}
	err = r.recordIfFull(ctx, function, plan) // the stream may be empty again before the lock is free
	if plan.limit <= plan.usage.Limit {
		return err
	}

	return r.withResizeLock(ctx, func(ctx context.Context) error {
		plan, err := r.planSource(ctx, function)
		if err != nil {
			return err
		}
		if plan.limit > plan.usage.Limit {
			err = r.bus.Account().Resize(ctx, plan.stream, plan.limit, plan.limit)

			// The stream may have filled up while it was being resized.
			if after, _ := r.bus.Account().Info(ctx, custom.SourceStream(function)); after != nil {
				plan.usage.Bytes = max(plan.usage.Bytes, reserve.UsageOf(after).Bytes)
			}
		}
		return errors.Join(err, r.recordIfFull(ctx, function, plan))
	})
}

func (r *registry) planSource(ctx context.Context, function string) (plan sourcePlan, err error) {
	account := r.bus.Account()
	plan.stream, err = account.Info(ctx, custom.SourceStream(function))
	if plan.stream == nil {
		return plan, err
	}
	bucket, err := account.Info(ctx, bucketStream(function))
	if bucket == nil {
		return plan, err
	}

	plan.usage = reserve.Source(reserve.UsageOf(plan.stream))
	wanted := plan.usage.Wanted(reserve.UsageOf(bucket))
	if wanted == plan.usage.Limit {
		plan.remedy = "raise the quota above that: " + custom.QuotaCommand(function)
		return plan, nil
	}
	if !r.mayResize(ctx, function) {
		plan.remedy = mayNotResize
		return plan, nil
	}

	storage, reserved, err := account.Storage(ctx, bucketStream(function))
	if err != nil {
		return plan, err
	}
	plan.limit = plan.usage.Within(wanted, storage, reserved)
	plan.remedy = "it grows, but a publisher of such bursts should wait for acknowledgements"
	if plan.limit < wanted {
		plan.remedy = noFreeSpace
	}
	return plan, nil
}

func (r *registry) recordIfFull(ctx context.Context, function string, plan sourcePlan) error {
	if !plan.usage.IsFull() {
		return nil
	}

	bucket, key := r.bus.Bucket(spec.Functions), custom.LostMessages.Key(function)
	cause := fmt.Sprintf("stream %s was full at %s; %s", custom.SourceStream(function), health.FormatBytes(plan.usage.Limit), plan.remedy)
	last, err := store.Read(ctx, bucket, key)
	if err != nil || string(last.Value) == cause && r.now().Sub(last.Time) < custom.LossInterval {
		return err
	}

	r.bus.Account().Link().Log.Warn("messages for a function may have been refused", "function", function, "cause", cause)
	_, err = bucket.Write(ctx, []store.Entry{{Key: key, Value: []byte(cause), Unconditional: true, TTL: custom.LossLifetime}})
	if err != nil {
		return wire.Errorf(wire.Unavailable, "cannot write to bucket %s", wire.BucketFunctions).With("reason", wire.JetStreamUnavailable).Because(err)
	}
	return nil
}

// lossProblems describes the recent refusals that no publisher may have seen.
func (r *registry) lossProblems(ctx context.Context, function string) (problems []string) {
	add := func(loss custom.Loss, what string) {
		stored, err := store.Read(ctx, r.bus.Bucket(spec.Functions), loss.Key(function))
		switch {
		case err != nil:
			problems = append(problems, fmt.Sprintf("cannot tell whether %s were refused: %s", loss, wire.AsError(err).Message))
		case !stored.Absent():
			problems = append(problems, fmt.Sprintf("%s at %s: %s", what, stored.Time.UTC().Format(time.RFC3339), label(string(stored.Value))))
		}
	}

	add(custom.LostMessages, "messages on its subjects may have been lost")
	add(custom.LostTriggers, "triggers whose publisher awaited no acknowledgement may have been lost")
	return problems
}
