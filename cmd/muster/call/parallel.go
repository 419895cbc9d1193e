package call

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"muster/cmd/muster/cli"
	"muster/wire"
)

// This file sends requests for many hives (managed hosts) in parallel.

const (
	// maxInFlight is the number of concurrent requests. It is high enough for a replica (Muster
	// server process) to batch its writes, and far below the number at which it replies Busy.
	maxInFlight = 16
	// maxUnavailable is the number of consecutive "unavailable" errors after which the remaining
	// hives are skipped. It exceeds maxInFlight, the most requests that the crash of one replica
	// can fail, so that such a crash alone skips no hive.
	maxUnavailable = maxInFlight + 1
)

// forEachHive calls do concurrently for the indexes 0 to n-1, and returns the error for each index.
//
// It skips the remaining indexes, with an error for each, once ctx is cancelled, NATS has denied a
// request for lack of permission (which cancels c.denied), or maxUnavailable calls in a row failed
// as unavailable. Calls in flight are never cancelled, so that their outcome is known.
func (c *caller) forEachHive(ctx context.Context, n int, do func(ctx context.Context, i int) error) []error {
	outcome := wire.NotApplied // tells the user whether a skipped hive was changed
	if c.idGiven {             // an earlier run with the same --id (idempotency key) may have changed the hive
		outcome = wire.Unknown
	}
	skipError := func(code int, reason string) error {
		return cli.Exit(code, wire.Errorf(wire.Unavailable, "skipped: %s", reason).With("outcome", outcome))
	}
	errs := make([]error, n)
	var next, unavailable atomic.Int64
	var workers sync.WaitGroup
	for range maxInFlight {
		workers.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				switch {
				case ctx.Err() != nil:
					errs[i] = skipError(cli.Interrupted, "interrupted")
				case c.denied.Err() != nil:
					errs[i] = skipError(cli.Refused, "NATS denied an earlier request")
				case unavailable.Load() >= maxUnavailable:
					errs[i] = skipError(cli.Unavailable, "too many earlier requests failed as unavailable")
				default:
					if errs[i] = do(context.WithoutCancel(ctx), i); exitCodeOf(errs[i]) == cli.Unavailable {
						unavailable.Add(1)
					} else {
						unavailable.Store(0)
					}
				}
			}
		})
	}
	workers.Wait()
	return errs
}

// maxExitCode returns the highest exit code of errs.
func maxExitCode(errs []error) (code int) {
	for _, err := range errs {
		code = max(code, exitCodeOf(err))
	}
	return code
}

// hiveError is the line of JSON that a command on many hives prints for a hive that failed.
type hiveError struct {
	Hive string `json:"hive"`
	wire.ErrorBody
}

// errorBody converts err to the body of an error reply. An error that does not wrap a
// [*wire.Error], such as a timeout, becomes Unavailable with an unknown outcome.
func (c *caller) errorBody(err error) wire.ErrorBody {
	e, ok := errors.AsType[*wire.Error](err)
	if !ok {
		e = wire.Errorf(wire.Unavailable, "%v", err).With("outcome", wire.Unknown)
	}
	return e.Body(c.requestID)
}
