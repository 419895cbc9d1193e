package host

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/fn/core"
	"muster/internal/parallel"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file checks that this build can decode the stored records. A replica that cannot is not ready,
// so its rollout stops. It also stores nothing, or no build could read all records afterwards. A replica
// that has passed the check never fails it later: the records that a newer build writes during a rollout
// must not make the old replicas unhealthy.

const (
	sampleSize = 256 // keys, spread evenly over all
	// samplePlaces is at how many places a large bucket is sampled. JetStream loads megabytes for each.
	samplePlaces = 16
	// minUnreadable records must fail in the same way, because a single one is more likely corrupt.
	minUnreadable = 2
	sampleAgain   = 10 * time.Second
	// firstCheckWithin limits how long a starting replica waits for the result before it takes requests.
	firstCheckWithin = 2 * time.Second
)

// readableCheck holds the result. The zero value has none yet.
type readableCheck struct {
	result atomic.Pointer[core.DecodeError]
} // its Problem is "" if the check has passed

func (r *readableCheck) check() spec.Check {
	if result := r.result.Load(); result != nil {
		return spec.Check{Name: "records", OK: result.Problem == "", Detail: result.Problem}
	}
	return spec.Check{Name: "records", Detail: "not checked yet"}
}

// allowsChanges returns an error if the check has found records of another type. Those of a later version
// are no reason, because the build that wrote them can upgrade what this one writes.
func (r *readableCheck) allowsChanges() error {
	if result := r.result.Load(); result != nil && result.Problem != "" && !result.IsNewer {
		return wire.Errorf(wire.Unavailable, "this replica changes no record, because %s", result.Problem)
	}
	return nil
}

// checkRecords samples the records until the check passes or ctx ends.
func (h *host) checkRecords(ctx context.Context) {
	for pause := time.Duration(0); !h.readable.check().OK && ctxtime.Sleep(ctx, pause); {
		pause = pollInterval // the other checks report an outage
		if h.checkOnce(ctx, time.Minute) {
			pause = sampleAgain
		}
	}
}

// checkOnce reports whether the check had a result within the time limit.
func (h *host) checkOnce(ctx context.Context, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	sample, err := h.sample(ctx)
	if err == nil {
		h.loadSeed(ctx) // before the replica is ready
		h.readable.result.Store(new(commonProblem(h.def, sample)))
	}
	return err == nil
}

// sample returns the last revisions of some keys, sorted by key.
func (h *host) sample(ctx context.Context) ([]wire.Revision, error) {
	all, err := h.sampleFrame(ctx)
	if err != nil {
		return nil, err
	}
	var keys []string
	for i := 0; i < len(all); i += (len(all)-1)/sampleSize + 1 {
		keys = append(keys, all[i])
	}
	return parallel.Map(ctx, keys, func(ctx context.Context, key string) (wire.Revision, error) { return store.Read(ctx, h.bucket, key) })
}

// sampleFrame returns the sorted keys from which the sample is drawn: all, unless they are too many to list.
// It then takes some of every age, beginning with the oldest, and so does not wait for the key index.
func (h *host) sampleFrame(ctx context.Context) ([]string, error) {
	root, err := h.index.readRoot(ctx)
	if err != nil {
		return nil, err
	}
	bucket, err := h.extent(ctx)
	if err != nil {
		return nil, err
	}
	if root.maxKeys(bucket) <= maxListed {
		return h.bucket.Keys(ctx)
	}

	keys := map[string]bool{}
	var after uint64
	for i := range uint64(sampleSize) {
		place := i * samplePlaces / sampleSize
		after = max(after, bucket.first-1+(bucket.last-bucket.first)/samplePlaces*place)
		r, err := h.recordAfter(ctx, bucket, after)
		if err != nil {
			return nil, err
		}
		if r.Revision == 0 {
			break
		}
		keys[r.Key] = true
		after = r.Revision
	}
	return slices.Sorted(maps.Keys(keys)), nil
}

// commonProblem describes why several of the records cannot be decoded, or returns the zero value.
func commonProblem(def *core.Function, records []wire.Revision) core.DecodeError {
	keys, isNewer := map[string][]string{}, map[string]bool{} // by problem
	for _, r := range records {
		err := store.CatchPanic(func() error { _, err := def.Decode(r.Value); return err })
		if e, ok := errors.AsType[*core.DecodeError](err); ok {
			keys[e.Problem], isNewer[e.Problem] = append(keys[e.Problem], core.KeyOf(r.Key)), e.IsNewer
		} else if _, isPanic := errors.AsType[*store.Panic](err); isPanic {
			keys[panicsInUpgrade] = append(keys[panicsInUpgrade], core.KeyOf(r.Key))
		}
	}
	for _, problem := range slices.Sorted(maps.Keys(keys)) {
		if failing := keys[problem]; len(failing) >= minUnreadable {
			text := fmt.Sprintf("this build cannot decode %d of %d sampled records, such as %.64q and %.64q: each %s", len(failing), len(records), failing[0], failing[1], problem)
			return core.DecodeError{Problem: text, IsNewer: isNewer[problem]}
		}
	}
	return core.DecodeError{}
}

const panicsInUpgrade = "makes an upgrade or a decoder panic"

// explain adds the reason to the error for a record that this build cannot decode. The error is
// retryable if another build can. canWait is true for work that a retryable error does not lose.
func (h *host) explain(key string, err error, canWait bool) error {
	if err == nil {
		return nil
	}
	e := wire.AsError(err)
	reason, ok := errors.AsType[*core.DecodeError](err)
	if !ok || e.Code != wire.CorruptRecord {
		return err
	}
	code := wire.CorruptRecord
	if reason.IsNewer || canWait && !h.readable.check().OK {
		code = wire.Unavailable
	}
	explained := wire.Errorf(code, "the record of %s cannot be decoded: it %s", key, reason.Problem)
	explained.Details = maps.Clone(e.Details)
	return explained
}
