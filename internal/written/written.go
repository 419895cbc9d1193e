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
