// Package written records that a request may have changed stored state, so that its error does not
// have the outcome not_applied. Whatever writes to JetStream for a request must call [Mark].
package written

import (
	"context"
	"sync/atomic"
)

// Key is the context key of a request's flag, an [*atomic.Bool].
type Key struct{}

// Mark sets the flag of the request that ctx serves, if there is one.
func Mark(ctx context.Context) {
	if flag, ok := ctx.Value(Key{}).(*atomic.Bool); ok {
		flag.Store(true)
	}
}

// Ignore returns a context whose writes do not count, such as those of a lock.
func Ignore(ctx context.Context) context.Context {
	return context.WithValue(ctx, Key{}, new(atomic.Bool))
}

// AttemptOutcome is the detail of an error that says that the attempt itself has written nothing. A caller that
// knows all attempts with its request id can conclude the outcome from that.
const AttemptOutcome = "attempt_outcome"

// OnlyByOthers ends the message of such an error.
const OnlyByOthers = "another attempt with this request id may have been applied, so repeat the request with the same id"
