package host

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"muster/fn/internal/core"
	"muster/internal/ctxtime"
	"muster/internal/parallel"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file checks that this build can decode the stored records. A replica that cannot is not ready,
// so its rollout stops. A replica that has passed the check never fails it later: the records that a
// newer build writes during a rollout must not make the old replicas unhealthy.

const (
	sampleSize = 256 // keys, spread evenly over all
	// minUnreadable records must fail in the same way, because a single one is more likely corrupt.
	minUnreadable = 2
	sampleAgain   = 10 * time.Second
)

// readableCheck holds the result. The zero value has none yet.
type readableCheck struct{ problem atomic.Pointer[string] }

func (r *readableCheck) check() spec.Check {
	if problem := r.problem.Load(); problem != nil {
		return spec.Check{Name: "records", OK: *problem == "", Detail: *problem}
	}
	return spec.Check{Name: "records", Detail: "not checked yet"}
}

// checkRecords samples the records until the check passes or ctx ends.
func (h *host) checkRecords(ctx context.Context) {
	for pause := time.Duration(0); !h.readable.check().OK && ctxtime.Sleep(ctx, pause); {
		pause = pollInterval // the other checks report an outage
		if sample, err := h.sample(ctx); err == nil {
			h.readable.problem.Store(new(commonProblem(h.def, sample)))
			pause = sampleAgain
		}
	}
}

// sample returns the last revisions of some keys, sorted by key.
func (h *host) sample(ctx context.Context) ([]wire.Revision, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	all, err := h.bucket.Keys(ctx)
	if err != nil {
		return nil, err
	}
	var keys []string
	for i := 0; i < len(all); i += len(all)/sampleSize + 1 {
		keys = append(keys, all[i])
	}
	return parallel.Map(ctx, keys, func(ctx context.Context, key string) (wire.Revision, error) { return store.Read(ctx, h.bucket, key) })
}

// commonProblem describes why several of the records cannot be decoded, or returns "".
func commonProblem(def *core.Function, records []wire.Revision) string {
	keys := map[string][]string{} // by problem
	for _, r := range records {
		err := store.CatchPanic(func() error { _, err := def.Decode(r.Value); return err })
		if e, ok := errors.AsType[*core.DecodeError](err); ok {
			keys[e.Problem] = append(keys[e.Problem], core.KeyOf(r.Key))
		} else if _, isPanic := errors.AsType[*store.Panic](err); isPanic {
			keys[panicsInUpgrade] = append(keys[panicsInUpgrade], core.KeyOf(r.Key))
		}
	}
	for _, problem := range slices.Sorted(maps.Keys(keys)) {
		if failing := keys[problem]; len(failing) >= minUnreadable {
			return fmt.Sprintf("this build cannot decode %d of %d sampled records, such as %.64q and %.64q: each %s", len(failing), len(records), failing[0], failing[1], problem)
		}
	}
	return ""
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
