package kv

import "context"

// requestLock is a mutex that may be held during a request. A waiter keeps its own deadline, and does
// not stop the clock of a test in fake time. Make it with a capacity of 1.
type requestLock chan struct{}

func (l requestLock) lock(ctx context.Context) error {
	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l requestLock) unlock() { <-l }
