package sled

import (
	"context"
	"time"

	"muster/runtime/backoff"
	"muster/wire"
)

// What a sled does without being asked, and without a network: it goes back from a trial, and clears up after a rack that it has left.

// clock reads this process's steady clock.
func (s *Sled) clock() wire.SledClock {
	return wire.SledClock{Process: s.process, MS: time.Since(s.born).Milliseconds()}
}

// watchTrial ends each trial when its time is up.
func (s *Sled) watchTrial(ctx context.Context) {
	for {
		var over <-chan time.Time
		now := s.state.Load()
		if now.trial != nil {
			over = time.After(now.trial.until - time.Since(s.born))
		}
		select {
		case <-ctx.Done():
			return
		case <-s.tried:
		case <-over:
			s.goBack(now.network.generation, "it was not confirmed in time")
		}
	}
}

// endTrial goes back from whatever is on trial.
func (s *Sled) endTrial(why string) {
	if now := s.state.Load(); now.trial != nil {
		s.goBack(now.network.generation, why)
	}
}

// goBack ends a trial, and the commands that are in the way. A full disk does not prevent it: a trial that is found there is over, too.
func (s *Sled) goBack(generation uint64, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.state.Load()
	next := now.goBack(generation, why, s.OnNetwork == "")
	if next == now || s.store == nil {
		return
	}
	s.log.Warn("going back to the last confirmed network config", "generation", next.network.generation, "old_generation", generation, "cause", why)
	if err := s.store.save(next); err != nil {
		s.log.Error("going back is not stored", "cause", err)
	}
	s.hooks.interrupt()
	s.become(now, next)
}

// doDuties runs the commands that nobody asks for, each until it succeeds.
func (s *Sled) doDuties(ctx context.Context, tried func()) {
	for failures := 0; ; {
		var again <-chan time.Time
		err := s.duty(ctx)
		if tried(); err != nil && ctx.Err() == nil {
			s.log.Warn("a command failed, it will be run again", "cause", err)
			again = time.After(backoff.After(failures, restartFirst, restartMax))
			failures++
		} else {
			failures = 0
		}
		select {
		case <-ctx.Done():
			return
		case <-s.due:
		case <-again:
		}
	}
}

func (s *Sled) duty(ctx context.Context) error {
	if r, is := s.state.Load().returning(); is {
		return s.writeNetwork(ctx, r)
	}
	return s.clearUp(ctx)
}

// clearUp runs the on-leave command, if that is due.
func (s *Sled) clearUp(ctx context.Context) error {
	was := s.state.Load().leaving
	if was == nil {
		return nil
	}
	due := func() bool { return s.state.Load().leaving == was }
	return s.hooks.run(ctx, "leave "+was.RackID+" "+was.ID, due, func(ctx context.Context) error {
		if !due() {
			return nil
		}
		if err := s.command(ctx, "on-leave", s.OnLeave, *was, nil, nil); err != nil {
			return err
		}
		return s.change(func(now *state) (*state, error) {
			next := now.clone()
			next.leaving = nil
			return next, nil
		})
	})
}
