package registry

import (
	"context"
	"errors"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/health"
	"muster/internal/reserve"
	"muster/internal/written"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file creates the streams of custom functions, and grows them up to their quotas. Package
// reserve has the rules.

// minQuota catches a forgotten unit.
const minQuota = 1_000_000

func (r *registry) storageOps() []runtime.Op {
	function := []string{"function"}
	return []runtime.Op{
		runtime.NewOp[wire.SetQuota, wire.Quota](runtime.Op{
			Name: "quota", Description: "set the size up to which a function's bucket may grow", IDs: function, Changes: true, NoTrigger: true, Added: true,
			Codes:   []wire.Code{wire.RecordNotFound, wire.FunctionRunning, wire.RequestIDReused, wire.Contended, wire.CorruptRecord},
			Command: spec.Command{Hidden: true},
		}, r.setQuota),
		runtime.NewOp[custom.Grow, custom.Grown](runtime.Op{
			Name: custom.OpGrow, Description: "create or grow a custom function's storage", IDs: function, Private: true,
		}, r.grow),
	}
}

// afterReport creates the storage that a replica lacks, and grows it for replicas that cannot request
// that. Only such a replica reports that it is new.
func (r *registry) afterReport(ctx context.Context, function string, req *runtime.Request[custom.Report]) error {
	if req.Body.Replica == custom.HostedReplica && !req.Body.Unready {
		return nil // it has its storage, and requests growth itself
	}

	want := growOnDemand
	if req.Body.New {
		want = growAtOnce(function)
	}
	if req.Body.New || req.Body.Unready {
		if err := r.bus.Provision(ctx, function, req.Body.New); err != nil {
			return err
		}
	}
	_, _ = r.resize(ctx, function, want) // the next report tries again, and status shows a bucket that stays too small
	return nil
}

func (r *registry) grow(ctx context.Context, req *runtime.Request[custom.Grow]) (any, error) {
	function := req.IDs[0]
	if err := checkName(function); err != nil {
		return nil, err
	}
	if !req.Body.New {
		refusal, err := r.resize(ctx, function, growOnDemand)
		return custom.Grown{Refusal: refusal}, errors.Join(err, r.growSource(ctx, function))
	}
	if r.mayResize(ctx, function) {
		return custom.Grown{}, r.bus.ProvisionSmall(ctx, function)
	}
	return custom.Grown{}, r.bus.Provision(ctx, function, true)
}

// mayResize is false for a NATS user from an earlier release.
func (r *registry) mayResize(ctx context.Context, function string) bool {
	return r.bus.Account().Permits(ctx, wire.APIStreamUpdate(bucketStream(function)))
}

const (
	mayNotResize = "the registry's NATS user may not update streams; run muster perms again, and reload the servers"
	noFreeSpace  = "the storage has no more space for functions; raise --max-file-store, or remove a function with its data"
)

func bucketStream(function string) string { return wire.BucketStream(custom.Bucket(function)) }

// streams holds the streams of one function. A missing one is nil.
type streams struct{ bucket, events *runtime.StreamInfo }

func (r *registry) streamsOf(ctx context.Context, function string) (s streams, err error) {
	if s.bucket, err = r.bus.Account().Info(ctx, bucketStream(function)); err == nil {
		s.events, err = r.bus.Account().Info(ctx, custom.EventStream(function))
	}
	return s, err
}

func (s streams) usage() reserve.Function {
	return reserve.Function{Bucket: reserve.UsageOf(s.bucket), Events: reserve.UsageOf(s.events)}
}

// growthPolicy returns the limits that a function should have. storage is 0 if it is unknown, which
// must yield the highest limits.
type growthPolicy func(f reserve.Function, storage, reserved int64) reserve.Function

func growOnDemand(f reserve.Function, _, _ int64) reserve.Function { return f.Wanted() }

// growAtOnce gives a function the limits with which [runtime.Bus.Provision] would create it.
func growAtOnce(function string) growthPolicy {
	return func(f reserve.Function, storage, reserved int64) reserve.Function {
		return f.Whole(function, storage, reserved)
	}
}

// resize raises the limits of a function's streams. refusal says why they remain lower than wanted.
func (r *registry) resize(ctx context.Context, function string, want growthPolicy) (refusal string, err error) {
	s, err := r.streamsOf(ctx, function)
	if err != nil || want(s.usage(), 0, 0) == s.usage() {
		return "", err
	} else if !r.mayResize(ctx, function) {
		return mayNotResize, nil
	}
	account := r.bus.Account()
	plan := func(ctx context.Context) (grown reserve.Function, err error) {
		storage, reserved, err := account.Storage(ctx, bucketStream(function))
		wanted := want(s.usage(), storage, reserved)
		if grown, refusal = s.usage().Within(wanted, storage, reserved), ""; grown != wanted {
			refusal = noFreeSpace
		}
		return grown, err
	}
	// Functions that cannot grow ask again and again, and must not keep others from the lock.
	if grown, err := plan(ctx); err != nil || grown == s.usage() {
		return refusal, err
	}
	err = r.withResizeLock(ctx, func(ctx context.Context) (err error) {
		if s, err = r.streamsOf(ctx, function); err != nil {
			return err
		}
		grown, err := plan(ctx)
		if err != nil {
			return err
		}
		// The events come first, so that they can hold whatever the larger bucket admits.
		return errors.Join(r.raise(ctx, s.events, grown.Events), r.raise(ctx, s.bucket, grown.Bucket))
	})
	return refusal, err
}

func (r *registry) raise(ctx context.Context, stream *runtime.StreamInfo, to reserve.Usage) error {
	if to.Limit <= reserve.UsageOf(stream).Limit {
		return nil
	}
	return r.bus.Account().Resize(ctx, stream, to.Limit, to.Quota)
}

const (
	resizeTimeout = 4 * time.Second
	// resizeLockTTL outlasts the updates of a holder that has given up on them.
	resizeLockTTL = 2 * resizeTimeout
)

// withResizeLock runs f while no other replica of the registry resizes a stream. JetStream has no
// conditional update, so a delayed one could otherwise lower a limit again, which discards records.
func (r *registry) withResizeLock(parent context.Context, f func(context.Context) error) error {
	// The key is among the idempotency records, which every user of the registry may write.
	bucket, key := r.bus.Bucket(spec.Functions), wire.IdempotencyKey(custom.OpGrow, nil, "lock")
	try := func() (wasHeld bool, err error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(parent), resizeTimeout)
		defer cancel()
		revision, err := store.Read(ctx, bucket, key)
		if err != nil || !revision.Absent() {
			return err == nil, err
		}
		mine, err := bucket.Write(written.Ignore(ctx), []store.Entry{{Key: key, Value: []byte("{}"), Follows: revision.Revision, TTL: resizeLockTTL}})
		if _, isConflict := errors.AsType[*store.Conflict](err); isConflict {
			return true, nil
		} else if err != nil {
			if errors.Is(err, store.ErrUnacknowledged) { // the lock may stay until it expires
				written.Mark(ctx)
			}
			return false, wire.Errorf(wire.Unavailable, "cannot write to bucket %s", wire.BucketFunctions).With("reason", wire.JetStreamUnavailable).Because(err)
		}
		if err = f(ctx); ctx.Err() == nil {
			_, _ = store.DeleteAt(written.Ignore(ctx), bucket, key, mine) // the lock also expires
		}
		return false, err
	}
	for {
		if wasHeld, err := try(); !wasHeld {
			return err
		} else if !ctxtime.Sleep(parent, 20*time.Millisecond) {
			return wire.Errorf(wire.Busy, "the storage of a function is being resized; try again")
		}
	}
}

func (r *registry) setQuota(ctx context.Context, req *runtime.Request[wire.SetQuota]) (any, error) {
	function, quota := req.IDs[0], req.Body.Bytes
	reply := wire.Quota{Function: function, Bytes: quota}
	if err := checkName(function); err != nil {
		return nil, err
	} else if quota < minQuota {
		return nil, wire.Invalid("bytes", "a quota of %d bytes is too small; use at least 1MB", quota)
	} else if _, isRetry, err := r.entries.Recall(req.Origin); isRetry || err != nil {
		return reply, err
	} else if !r.mayResize(ctx, function) {
		return nil, wire.Errorf(wire.Unavailable, mayNotResize).With("reason", wire.PermissionDenied)
	}
	if err := r.withResizeLock(ctx, func(ctx context.Context) error { return r.storeQuota(ctx, function, quota) }); err != nil {
		return nil, err
	}
	_, _ = r.resize(ctx, function, growOnDemand) // every report tries again
	// An update that changes nothing stores the request's idempotency record.
	_, err := r.entries.Update(ctx, function, req.Origin, func(*entry, uint64) (bool, error) { return false, nil })
	return reply, err
}

func (r *registry) storeQuota(ctx context.Context, function string, quota int64) error {
	account := r.bus.Account()
	storage, _, err := account.Storage(ctx, bucketStream(function))
	if err != nil {
		return err
	}
	stored, err := r.entries.View(ctx, function)
	if err != nil {
		return err
	}
	info, err := account.Info(ctx, bucketStream(function))
	if err != nil {
		return err
	} else if info == nil {
		return wire.Errorf(wire.RecordNotFound, "there is no function %s; check the name, or start the function first", function)
	}
	states, err := r.hostedStates(ctx, function)
	if err != nil {
		return err
	}
	limit, err := limitWithin(quota, reserve.UsageOf(info), storage, len(stored.Doc.live(r.now())) > 0 || states[function].exists())
	if err != nil {
		return err
	}
	return account.Resize(ctx, info, limit, quota)
}

// limitWithin returns the limit of a bucket that gets a new quota. A limit is lowered only while nothing
// writes to the bucket, and never close to its contents.
func limitWithin(quota int64, bucket reserve.Usage, storage int64, isRunning bool) (int64, error) {
	switch {
	case storage > 0 && quota > storage:
		return 0, wire.Invalid("bytes", "the quota exceeds the storage of %s; raise --max-file-store first", health.FormatBytes(storage))
	case bucket.Limit > 0 && quota >= bucket.Limit:
		return bucket.Limit, nil
	case (health.Quota{Used: bucket.Bytes, Limit: quota}).NearlyFull():
		return 0, wire.Invalid("bytes", "the function's bucket holds %s, and would be nearly full; choose a higher quota", health.FormatBytes(bucket.Bytes))
	case isRunning:
		return 0, wire.Errorf(wire.FunctionRunning, "the function has reserved more than %s, and is deployed or has reported within the last %v; remove it, or stop all its replicas, first",
			health.FormatBytes(quota), custom.ReportLifetime)
	}
	return quota, nil
}
