package sled

import (
	"time"

	"muster/wire"
)

// The rules of a network config on trial. Times are those of this process's steady clock, since its start.

// trial says that the sled's network config is not confirmed. Its exits: confirmed, replaced by a later one, gone back.
type trial struct {
	back  wire.RackNetwork // the last confirmed one
	until time.Duration    // not stored: for the next process it is over
}

// lostTrial is the last trial that the sled went back from. None up to it is taken again but confirmed.
type lostTrial struct {
	Generation uint64 `json:"generation"`
	Why        string `json:"why"`
}

func (l lostTrial) err() error {
	return wire.Errorf(wire.StaleGeneration, "this sled went back from generation %d: %s", l.Generation, l.Why).With("generation", l.Generation)
}

// take takes a network config, on trial or confirmed. done tells that there is no command to run for it.
func (s *state) take(r wire.SledNetworkConfig, now wire.SledClock, done bool) (*state, error) {
	next, err := s.configure(r, done)
	if err != nil {
		return nil, err
	}
	t := r.Trial
	switch {
	case t == nil && next == s && s.trial == nil:
		return s, nil
	case t == nil:
		next = next.clone()
		if next.trial = nil; r.Generation >= s.lost.Generation {
			next.lost = lostTrial{}
		}
		return next, nil
	case r.Generation <= s.lost.Generation:
		return nil, s.lost.err()
	case s.network != nil && s.network.generation == r.Generation: // a repeat neither prolongs it nor takes its confirmation back
		return next, nil
	case t.Until.Process != now.Process || t.Until.MS <= now.MS:
		return nil, wire.Errorf(wire.DeadlineExceeded, "the trial is over, or was sent before this sled restarted").With("outcome", wire.NotApplied)
	}
	next.trial = &trial{back: t.Back, until: time.Duration(t.Until.MS) * time.Millisecond}
	return next, nil
}

// goBack ends the trial of a generation, if that still goes on.
func (s *state) goBack(generation uint64, why string, done bool) *state {
	if s.trial == nil || s.network.generation != generation {
		return s
	}
	next, back := s.clone(), s.trial.back
	next.trial, next.lost = nil, lostTrial{generation, why}
	next.network = &network{generation: back.Generation, config: back.Config, written: done}
	if done {
		next.written = back.Generation
	}
	return next
}

// returning is the config that the sled has gone back to, while its command has not succeeded.
func (s *state) returning() (r wire.SledNetworkConfig, is bool) {
	n := s.network
	if n == nil || n.written || n.generation >= s.lost.Generation {
		return r, false
	}
	return wire.SledNetworkConfig{Generation: n.generation, Config: n.config, RackID: s.rack}, true
}

// inForce tells why a config that was taken cannot be acked, nil if it can.
func (s *state) inForce(r wire.SledNetworkConfig) error {
	switch {
	case s.awaits(r):
		return wire.Errorf(wire.Busy, "generation %d is not in force yet; ask again", r.Generation)
	case r.Trial != nil && r.Generation <= s.lost.Generation:
		return s.lost.err()
	}
	return nil
}
