package sled

import (
	"time"

	"muster/wire"
)

// This file holds the state transitions for network trials. A bad network config could cut a sled
// off from the control plane, so a new config can be applied on trial: unless it is confirmed
// before a deadline, the sled rolls back to the last confirmed config. The confirmation is the same
// request without the Trial field.
//
// The transitions do no I/O and never modify s: they return a new state, or s if nothing changes.
// The caller applies a config by running the operator's on-network hook command. The parameter
// noHook is true if no such command is configured; the config then counts as applied immediately.

// trial marks the sled's network config as unconfirmed. A trial ends when the config is confirmed,
// replaced by a later generation, or rolled back.
type trial struct {
	fallback wire.RackNetwork // the last confirmed config
	// monotonic time since process start; not saved to disk, because a restart rolls the trial back
	deadline time.Duration
}

// rolledBackTrial records the most recent rollback. The sled rejects any further trial of this or
// an earlier generation. A confirmed config (a request without Trial) is not subject to that rule.
type rolledBackTrial struct {
	Generation uint64 `json:"generation"`
	Reason     string `json:"why"` // human-readable reason for the rollback
}

func (t rolledBackTrial) err() error {
	return wire.Errorf(wire.StaleGeneration, "this sled rolled back generation %d: %s", t.Generation, t.Reason).With("generation", t.Generation)
}

// acceptNetwork makes r the desired network config, either on trial or confirmed. now is the
// current reading of this process's clock, in which the trial's deadline is expressed.
func (s *state) acceptNetwork(r wire.SledNetworkConfig, now wire.SledClock, noHook bool) (*state, error) {
	next, err := s.setNetwork(r, noHook)
	if err != nil {
		return nil, err
	}
	t := r.Trial
	switch {
	case t == nil && next == s && s.trial == nil: // a repeat of the confirmed config
		return s, nil
	case t == nil: // a confirmed config ends any trial
		next = next.clone()
		if next.trial = nil; r.Generation >= s.rolledBack.Generation {
			next.rolledBack = rolledBackTrial{}
		}
		return next, nil
	case r.Generation <= s.rolledBack.Generation:
		return nil, s.rolledBack.err()
	case s.network != nil && s.network.generation == r.Generation:
		return next, nil // a repeat neither extends the trial nor undoes a confirmation
	case t.Back.Generation < s.confirmedNetwork().Generation: // the sender's record is out of date
		return nil, errStaleGeneration(s.confirmedNetwork().Generation)
	// Until is the deadline, as a reading of one sled process's clock. It is meaningless to any
	// other process, such as this sled after a restart.
	case t.Until.Process != now.Process || t.Until.MS <= now.MS:
		return nil, wire.Errorf(wire.DeadlineExceeded, "the trial's deadline has passed, or the request was sent before this sled restarted").With("outcome", wire.NotApplied)
	}
	next.trial = &trial{fallback: t.Back, deadline: time.Duration(t.Until.MS) * time.Millisecond}
	return next, nil
}

// confirmedNetwork returns the newest config that is not on trial, or the zero value.
func (s *state) confirmedNetwork() wire.RackNetwork {
	switch {
	case s.trial != nil:
		return s.trial.fallback
	case s.network != nil:
		return wire.RackNetwork{Generation: s.network.generation, Config: s.network.config}
	}
	return wire.RackNetwork{}
}

// rollBack ends the trial of the given generation and makes the fallback the desired config. It
// returns s if that generation is not on trial.
func (s *state) rollBack(generation uint64, reason string, noHook bool) *state {
	if s.trial == nil || s.network.generation != generation {
		return s
	}
	next, fallback := s.clone(), s.trial.fallback
	next.trial, next.rolledBack = nil, rolledBackTrial{generation, reason}
	next.network = &networkState{generation: fallback.Generation, config: fallback.Config, applied: noHook}
	if noHook {
		next.appliedGeneration = fallback.Generation
	}
	return next
}

// pendingRollback returns the fallback config if the sled has rolled back to it but the on-network
// hook has not yet succeeded for it. Otherwise ok is false.
func (s *state) pendingRollback() (r wire.SledNetworkConfig, ok bool) {
	n := s.network
	if n == nil || n.applied || n.generation >= s.rolledBack.Generation {
		return r, false
	}
	return wire.SledNetworkConfig{Generation: n.generation, Config: n.config, RackID: s.rackID}, true
}

// checkApplied returns an error if the sled must not reply with success to r, a request that
// acceptNetwork has accepted, because its config is still waiting to be applied or its trial was
// rolled back.
func (s *state) checkApplied(r wire.SledNetworkConfig) error {
	switch {
	case s.isPendingNetwork(r):
		return wire.Errorf(wire.Busy, "generation %d has not been applied yet; retry the request", r.Generation)
	case r.Trial != nil && r.Generation <= s.rolledBack.Generation:
		return s.rolledBack.err()
	}
	return nil
}
