package host

import (
	"context"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/custom"
)

// This file has what the queues need to obey an operator's pause. Requests, expiry and trimming continue.

func (h *host) pause() custom.Pause { return custom.PauseOf(h.bucket.Metadata()) }

// isPaused is also true until the replica has seen its bucket, so that a restart runs no paused work.
func (h *host) isPaused() bool { return h.bucket.Made().IsZero() || h.pause().IsOn() }

// relays reports whether this replica passes on the outbox, messages and events.
func (h *host) relays() bool { return h.preferred.Load() && !h.isPaused() }

// awaitResume returns once the function is not paused, or ctx ends. Requests still add pending keys, and nobody
// holds the lease, so the replica adds its own to the last count.
func (s *scheduler) awaitResume(ctx context.Context) {
	hasCount, drop := false, s.pause().Drop

	for s.pause().IsOn() && ctx.Err() == nil {
		if !hasCount {
			lease, _, err := s.readLease(ctx)
			hasCount = err == nil
			s.load.Store(max(s.load.Load(), lease.Load))
		}

		ctxtime.Sleep(ctx, 500*time.Millisecond)
		if latest := s.pause().Drop; latest != drop {
			drop = latest
			s.load.Store(0)
			s.problems.forgetFailures()
			signal(s.space.remeasure)
		}
	}
}

// isInterrupted reports whether the term must end, because its keys may have been dropped or are about to be.
func (t *term) isInterrupted() bool {
	pause := t.pause()
	return pause.IsOn() || pause.Drop != t.dropAtStart
}

func (p *problems) forgetFailures() {
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.failing)
}
