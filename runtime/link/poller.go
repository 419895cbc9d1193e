package link

import (
	"context"
	"sync/atomic"
	"time"

	"muster/runtime/internal/syncx"
	"muster/runtime/pulse"
)

// Poller polls and caches the state S of a server-side resource, such as a stream or a consumer.
// The poll function may also create the resource if it is missing.
type Poller[S any] struct {
	state atomic.Pointer[S]
	wake  chan struct{} // requests an immediate poll
}

// NewPoller returns a poller whose state is initial until the first poll completes.
func NewPoller[S any](initial *S) *Poller[S] {
	t := &Poller[S]{wake: make(chan struct{}, 1)}
	t.state.Store(initial)
	return t
}

// Load returns the cached state.
func (t *Poller[S]) Load() *S { return t.state.Load() }

// Store replaces the cached state.
func (t *Poller[S]) Store(s *S) { t.state.Store(s) }

// Poll requests an immediate poll. It does not block.
func (t *Poller[S]) Poll() { syncx.Signal(t.wake) }

// minAlignedPause is the shortest pause that Run passes to pulse.Align. Align shortens a pause to
// end on a 250 ms tick shared by all timers, so that an idle process wakes up less often. Pauses
// below this limit are retry delays after an error, and must keep their full length.
const minAlignedPause = 500 * time.Millisecond

// Run calls poll repeatedly and caches its result, until ctx is done. poll returns the new state,
// given the previous one. After each poll, onResult receives both states and returns the pause
// before the next poll.
func (t *Poller[S]) Run(ctx context.Context, poll func(ctx context.Context, old *S) *S, onResult func(old, current *S) (wait time.Duration)) {
	for {
		old := t.state.Load()
		current := poll(ctx, old)
		t.state.Store(current)
		pause := onResult(old, current)
		if pause >= minAlignedPause {
			pause = pulse.Align(pause)
		}
		select {
		case <-ctx.Done():
		case <-t.wake:
		case <-time.After(pause):
		}
		if ctx.Err() != nil {
			return
		}
	}
}
