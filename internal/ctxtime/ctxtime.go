// Package ctxtime provides [Sleep], a version of [time.Sleep] that a context can interrupt.
package ctxtime

import (
	"context"
	"time"
)

// Sleep waits for d, and returns false if ctx ends first. If d is not positive, Sleep does not
// wait, and returns false if ctx has already ended.
func Sleep(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
