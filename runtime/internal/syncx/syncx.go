// Package syncx holds two channel idioms that the runtime's background loops share.
package syncx

import (
	"context"
	"time"
)

// Sleep waits for d and returns true, or returns false as soon as ctx is done.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// Signal wakes the goroutine that receives from c, which must have a capacity of 1. It never blocks:
// if a signal is already pending, the receiver gets only that one.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
