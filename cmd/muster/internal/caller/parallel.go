package caller

import (
	"context"
	"sync"
	"sync/atomic"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/cmdio"
	"muster/wire"
)

// This file sends requests for many hives in parallel.

const (
	// MaxInFlight is the number of concurrent requests. It is high enough for a replica to batch
	// its writes, and far below the number at which it replies Busy.
	MaxInFlight = 16
	// maxUnavailable is the number of consecutive "unavailable" errors after which the remaining
	// hives are skipped. It exceeds MaxInFlight, the most requests that the crash of one replica
	// can fail, so that such a crash alone skips no hive.
	maxUnavailable = MaxInFlight + 1
)

// ForEachHive calls do concurrently for the indexes 0 to n-1, and returns the error for each index.
//
// It skips the remaining indexes, with an error for each, once ctx is cancelled, NATS has denied a
// request for lack of permission (which cancels c.Denied), or maxUnavailable calls in a row failed
// as unavailable. Calls in flight are never cancelled, so that their outcome is known.
func (c *Client) ForEachHive(ctx context.Context, n int, do func(ctx context.Context, i int) error) []error {
	outcome := wire.NotApplied // tells the user whether a skipped hive was changed
	if c.idGiven {             // an earlier run with the same --id may have changed the hive
		outcome = wire.Unknown
	}
	skipError := func(code int, reason string) error {
		return cli.Exit(code, wire.Errorf(wire.Unavailable, "skipped: %s", reason).With("outcome", outcome))
	}
	errs := make([]error, n)
	var next, unavailable atomic.Int64
	var workers sync.WaitGroup
	for range MaxInFlight {
		workers.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				switch {
				case ctx.Err() != nil:
					errs[i] = skipError(cli.Interrupted, "interrupted")
				case c.Denied.Err() != nil:
					errs[i] = skipError(cli.Refused, "NATS denied an earlier request")
				case unavailable.Load() >= maxUnavailable:
					errs[i] = skipError(cli.Unavailable, "too many earlier requests failed as unavailable")
				default:
					if errs[i] = do(context.WithoutCancel(ctx), i); cmdio.ExitCodeOf(errs[i]) == cli.Unavailable {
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

// HiveError is the line of JSON that a command on many hives prints for a hive that failed.
type HiveError struct {
	Hive string `json:"hive"`
	wire.ErrorBody
}
