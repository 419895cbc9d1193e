package sled

import (
	"context"
	"time"

	"muster/runtime/backoff"
	"muster/wire"
)

// This file holds the background work that a sled does without a request and without needing a NATS
// connection:
//
//   - It rolls back a trial that the operator does not confirm in time.
//   - It runs the on-leave hook after the sled has been reset and has left its rack.

// clock returns a random ID of this sled process (not its PID) and the monotonic time since the
// process started. The control plane sends a trial's deadline as a value of this clock.
func (s *Sled) clock() wire.SledClock {
	return wire.SledClock{Process: s.processID, MS: time.Since(s.startTime).Milliseconds()}
}

// watchTrial rolls back each trial when its deadline passes. It runs until ctx is done.
func (s *Sled) watchTrial(ctx context.Context) {
	for {
		var expired <-chan time.Time
		cur := s.state.Load()
		if cur.trial != nil {
			expired = time.After(cur.trial.deadline - time.Since(s.startTime))
		}
		select {
		case <-ctx.Done():
			return
		case <-s.wakeTrialTimer: // the state changed, so a trial may have started or ended
		case <-expired:
			s.rollBack(cur.network.generation, "the trial was not confirmed in time")
		}
	}
}

// abortTrial rolls back the current trial, if there is one.
func (s *Sled) abortTrial(reason string) {
	if cur := s.state.Load(); cur.trial != nil {
		s.rollBack(cur.network.generation, reason)
	}
}

// rollBack ends the trial of the given generation and cancels all running and queued hooks, so that
// runCleanupLoop can apply the last confirmed config without delay.
//
// Unlike other state changes, the rollback takes effect even if it cannot be saved, for example on
// a full disk. The disk then still shows the trial, which is safe: at startup, a sled rolls back any
// trial that it finds on disk.
func (s *Sled) rollBack(generation uint64, reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	cur := s.state.Load()
	noHook := s.OnNetwork == "" // without an on-network hook, the old config counts as applied at once
	next := cur.rollBack(generation, reason, noHook)
	if next == cur || s.store == nil { // that generation is not on trial, or the sled has been closed
		return
	}
	s.log.Warn("rolling back to the last confirmed network config", "generation", next.network.generation, "old_generation", generation, "cause", reason)
	if err := s.store.save(next); err != nil {
		s.log.Error("cannot save the network rollback; continuing anyway", "cause", err)
	}
	s.hooks.cancelAll()
	s.setState(cur, next)
}

// runCleanupLoop calls runPendingCleanup at startup and after each state change, and retries
// failures with backoff, until ctx is done. It calls afterAttempt after every attempt, successful
// or not.
func (s *Sled) runCleanupLoop(ctx context.Context, afterAttempt func()) {
	for failures := 0; ; {
		var retry <-chan time.Time
		err := s.runPendingCleanup(ctx)
		if afterAttempt(); err != nil && ctx.Err() == nil {
			s.log.Warn("a hook command failed; will retry", "cause", err)
			retry = time.After(backoff.After(failures, hookRetryMin, hookRetryMax))
			failures++
		} else {
			failures = 0
		}
		select {
		case <-ctx.Done():
			return
		case <-s.wakeCleanup:
		case <-retry:
		}
	}
}

// runPendingCleanup runs the on-network hook if a rollback is waiting to be applied. Otherwise it
// runs the on-leave hook if that is pending.
func (s *Sled) runPendingCleanup(ctx context.Context) error {
	if r, ok := s.state.Load().pendingRollback(); ok {
		return s.applyNetwork(ctx, r)
	}
	return s.runOnLeave(ctx)
}

// runOnLeave runs the on-leave hook if a reset has scheduled it. If the hook succeeds, runOnLeave
// clears pendingLeave in the saved state.
func (s *Sled) runOnLeave(ctx context.Context) error {
	membership := s.state.Load().pendingLeave // the sled's IDs in its former rack
	if membership == nil {
		return nil
	}
	needed := func() bool { return s.state.Load().pendingLeave == membership }
	// The string is a deduplication key: a call joins an unfinished run with the same key.
	return s.hooks.run(ctx, "leave "+membership.RackID+" "+membership.ID, needed, func(ctx context.Context) error {
		if !needed() {
			return nil
		}
		// The nils mean no extra environment variables and no network config.
		if err := s.runHook(ctx, "on-leave", s.OnLeave, *membership, nil, nil); err != nil {
			return err
		}
		return s.update(func(cur *state) (*state, error) {
			next := cur.clone()
			next.pendingLeave = nil
			return next, nil
		})
	})
}
