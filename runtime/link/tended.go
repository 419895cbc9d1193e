package link

import (
	"context"
	"sync/atomic"
	"time"

	"muster/runtime/pulse"
)

// Tended is something at the server that a process looks at again and again, and perhaps makes, so that it always knows how that is.
type Tended[S any] struct {
	state atomic.Pointer[S]
	again chan struct{}
}

// NewTended makes one of what is believed before the first look.
func NewTended[S any](first *S) *Tended[S] {
	t := &Tended[S]{again: make(chan struct{}, 1)}
	t.state.Store(first)
	return t
}

// Load is what the last look has found.
func (t *Tended[S]) Load() *S { return t.state.Load() }

// Store puts something in its place.
func (t *Tended[S]) Store(s *S) { t.state.Store(s) }

// Look has it looked at now.
func (t *Tended[S]) Look() {
	select {
	case t.again <- struct{}{}:
	default:
	}
}

// calm is the shortest pause that may end early. A shorter one is the time that some trouble is given to pass.
const calm = 500 * time.Millisecond

// Tend looks until ctx ends. found takes each outcome and says when to look again.
func (t *Tended[S]) Tend(ctx context.Context, look func(ctx context.Context, old *S) *S, found func(old, now *S) (wait time.Duration)) {
	for {
		old := t.state.Load()
		now := look(ctx, old)
		t.state.Store(now)
		pause := found(old, now)
		if pause >= calm {
			pause = pulse.InStep(pause)
		}
		wait := time.NewTimer(pause)
		select {
		case <-ctx.Done():
		case <-t.again:
		case <-wait.C:
		}
		wait.Stop()
		if ctx.Err() != nil {
			return
		}
	}
}
