package call

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"muster/cmd/muster/cli"
	"muster/wire"
)

const (
	atOnce = 16         // requests under way: enough to share the server's writes, far from a replica's limit
	giveUp = atOnce + 1 // unavailable in a row: more than the death of one replica costs
)

// each does something for n hives, several at once, and returns what became of each. When it is interrupted or nobody answers any more,
// what is under way comes to its end, so that it is known, and the rest is not asked.
func (c *caller) each(ctx context.Context, n int, do func(ctx context.Context, i int) error) []error {
	outcome := wire.NotApplied
	if c.id != "" { // an earlier run with this id may have applied it
		outcome = wire.Unknown
	}
	notAsked := func(code int, why string) error {
		return cli.Exit(code, wire.Errorf(wire.Unavailable, "not asked: %s", why).With("outcome", outcome))
	}
	errs := make([]error, n)
	var next, unavailable atomic.Int64
	var workers sync.WaitGroup
	for range atOnce {
		workers.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				switch {
				case ctx.Err() != nil:
					errs[i] = notAsked(cli.Interrupted, "interrupted")
				case c.refused.Err() != nil:
					errs[i] = notAsked(cli.Refused, "NATS did not permit a request before it")
				case unavailable.Load() >= giveUp:
					errs[i] = notAsked(cli.Unavailable, "too many before it were unavailable")
				default:
					if errs[i] = do(context.WithoutCancel(ctx), i); codeOf(errs[i]) == cli.Unavailable {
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

// worst is the highest exit code of many.
func worst(errs []error) (code int) {
	for _, err := range errs {
		code = max(code, codeOf(err))
	}
	return code
}

// failure is the line of a hive, among many, for which something failed.
type failure struct {
	Hive string `json:"hive"`
	wire.ErrorBody
}

// bodyOf is an error as a function would answer it.
func (c *caller) bodyOf(err error) wire.ErrorBody {
	e, ok := errors.AsType[*wire.Error](err)
	if !ok {
		e = wire.Errorf(wire.Unavailable, "%v", err).With("outcome", wire.Unknown)
	}
	return e.Body(c.id)
}
