package machine

import "muster/wire"

// This file defines the stored record of a rollout, the state transitions that operators can
// request, and the rollout's clock.
//
// The states "returning" and "returned" mean rolling back and rolled back. A "halted" rollout has
// failed and changes no more hives. It becomes "superseded" once later rollouts have taken over
// every hive that it changed.

// Record is the stored state of a rollout, except for its per-hive progress, which is stored in
// blocks (see [Block]). Copies of a Record share its slices and maps, so those must be replaced
// rather than modified in place.
type Record struct {
	ID     string   `json:"id"`     // distinguishes rollouts that reuse a name
	Digest string   `json:"digest"` // hash of the start request, to recognize a repeat
	By     string   `json:"by"`     // user who started the rollout
	Plan   Plan     `json:"plan"`
	Hives  int      `json:"hives"`  // number of hives
	Blocks []uint64 `json:"blocks"` // current version of each block of hives

	// Replaced identifies the files and secrets of the configs that the rollout replaces. They are
	// kept for as long as it can be rolled back.
	Replaced []string `json:"replaced,omitempty"`

	Started Millis `json:"started_ms,omitzero"` // by the NATS server's clock; 0 if an older release wrote the record
	Fenced  bool   `json:"-"`                   // replicas of older releases must not drive it; see [Record.BlockID]

	State   wire.RolloutStage `json:"state"`
	Step    int               `json:"step"`             // index into Plan.Steps
	Message string            `json:"message,omitzero"` // why the rollout failed or ended
	Renew   bool              `json:"renew,omitzero"`   // the next pass resets every hive's progress deadline

	Automatic bool `json:"automatic,omitzero"` // the rollout has started its rollback by itself
	// HasSlots is false if an older replica has saved the record, and so has dropped [Hive.Slot].
	HasSlots bool `json:"has_slots,omitzero"`
	// RollbackFailure is why the rollback has halted; "" unless the state is "halted".
	RollbackFailure string `json:"rollback_failure,omitzero"`

	Clock
	Tally Tally `json:"tally"` // summary of the last pass, for status replies
}

// Clock measures the time that counts towards progress deadlines. It stops while the rollout is
// paused or halted, and while no replica drives it.
type Clock struct {
	Looked  Millis `json:"looked_ms"`          // time of the last pass, by the NATS server's clock
	Ticking bool   `json:"ticking,omitzero"`   // the rollout has been running or rolling back since that pass
	Driven  Millis `json:"driven_ms"`          // total time counted so far; deadlines are measured against it
	Lonely  Millis `json:"lonely_ms,omitzero"` // time spent waiting for a first hive to be healthy with the change
	Doubt   Millis `json:"doubt_ms,omitzero"`  // remaining grace period for hives to report after an outage
}

// Begin returns the record of a newly started rollout over the given number of hives.
func Begin(id string, p Plan, hives int, now Millis) Record {
	return Record{
		ID: id, Plan: p, Hives: hives, Blocks: make([]uint64, BlocksOf(hives)), State: wire.RolloutRunning,
		Started: now, Clock: Clock{Looked: now}, Tally: Tally{WaitingFor: awaitingFirstPass},
	}
}

// awaitingFirstPass is the waiting_for text of the status until the next pass replaces it.
const awaitingFirstPass = "a replica to check the hives"

// Exists reports whether the record describes a rollout. It is false for the zero Record, which
// stands for an absent key.
func (r *Record) Exists() bool { return r.State != "" }

// Ended reports whether the rollout is done, rolled back, cancelled or superseded. No replica
// drives an ended rollout, unless Resume or RollBack restarts it. A halted rollout has not ended.
func (r *Record) Ended() bool { return r.Exists() && !r.Active() && r.State != wire.RolloutHalted }

// Moving reports whether the rollout is running or rolling back. Only then are hives changed and do
// progress deadlines run.
func (r *Record) Moving() bool {
	return r.State == wire.RolloutRunning || r.State == wire.RolloutReturning
}

// Active reports whether the rollout is running, rolling back or paused. While it is, no other
// rollout may change the same agents on the same hives.
func (r *Record) Active() bool { return r.Moving() || r.State == wire.RolloutPaused }

// Pause stops a running rollout from changing more hives. It is idempotent, and returns false if
// the rollout's state does not allow pausing.
func (r *Record) Pause() bool {
	if r.State == wire.RolloutRunning {
		r.State, r.Ticking = wire.RolloutPaused, false
	}
	return r.State == wire.RolloutPaused
}

// Resume continues a paused, halted or superseded rollout. A halted or superseded one also gets its
// failures cleared and its progress deadlines reset. If its rollback has halted, Resume
// continues that. Resume is idempotent, and returns false if the rollout's state does not allow resuming.
func (r *Record) Resume() bool {
	failed := r.State == wire.RolloutHalted || r.State == wire.RolloutSuperseded
	if automatic := r.Automatic; r.RollbackFailure != "" {
		r.RollBack()
		r.Automatic = automatic
		return true
	}
	if failed {
		r.Renew, r.Message, r.Automatic = true, "", false
		r.Tally.clearFailures()
	}
	if failed || r.State == wire.RolloutPaused {
		r.State, r.Tally.WaitingFor = wire.RolloutRunning, awaitingFirstPass
	}
	return r.State == wire.RolloutRunning
}

// RollBack starts a rollback, or continues one that has halted, unless one is running or has finished.
// An automatic rollback becomes one on request. RollBack is allowed in every state, so it returns true.
func (r *Record) RollBack() bool {
	if r.State == wire.RolloutCancelled || r.State == wire.RolloutSuperseded {
		r.Message = ""
	}
	if r.State != wire.RolloutReturning && r.State != wire.RolloutReturned {
		r.State, r.Renew, r.Tally.WaitingFor = wire.RolloutReturning, true, awaitingFirstPass
	}
	r.Automatic, r.RollbackFailure = r.Automatic && r.State == wire.RolloutReturned, ""
	return true
}

// Cancel ends the rollout and leaves its hives as they are. It returns false if the rollout has
// already ended in another way.
func (r *Record) Cancel() bool {
	if !r.Ended() {
		r.end(wire.RolloutCancelled, "cancelled while "+string(r.State))
	}
	return r.State == wire.RolloutCancelled
}

// end moves the rollout to a state for which Ended is true. Message becomes reason, followed by the
// cause of any earlier failure.
func (r *Record) end(state wire.RolloutStage, reason string) {
	r.State, r.Message, r.Ticking, r.Tally.WaitingFor = state, joinMessages(reason, r.fullMessage()), false, ""
	r.RollbackFailure = ""
}

// fullMessage returns why the rollout has failed or ended, and why its rollback has.
func (r *Record) fullMessage() string {
	return joinMessages(r.Message, r.RollbackFailure)
}

func joinMessages(a, b string) string {
	if a == "" || b == "" {
		return a + b
	}
	return a + "; " + b
}

// ChangeID returns the request ID with which the change is written to each hive's declaration. To
// cancel a write that may be in flight, a replica sends an empty change with the same ID. Only the
// request that arrives first takes effect.
func (r *Record) ChangeID() string { return r.ID + "-forth" }

// RollbackID returns the request ID with which the rollback is written to each hive.
func (r *Record) RollbackID() string { return r.ID + "-back" }

// The record is saved after a pass at least once per save interval, so a much longer gap between
// saved passes means that no replica was driving the rollout.
const (
	minSaveInterval, maxSaveInterval Millis = 1000, 5000
	idleSaveInterval                 Millis = 10_000 // while the rollout is paused or halted

	// After a gap longer than outageGap, NATS may have been unavailable and the hives' reports may
	// all be stale. Hives then get a grace period of outageGap to report again.
	outageGap Millis = 15_000
)

// saveInterval returns how often a running rollout is saved when nothing changes. tick cannot tell
// an outage from a normal gap between passes, and counts up to one and a half intervals of any gap
// towards progress deadlines. The interval is therefore a small fraction of the deadline.
func (r *Record) saveInterval() Millis {
	return min(max(r.Plan.Deadline/60, minSaveInterval), maxSaveInterval)
}

// tick advances the clock to a pass at time now, and returns the elapsed time that counts towards
// progress deadlines.
func (r *Record) tick(now Millis) (elapsed Millis) {
	gap := now - r.Looked
	// a fenced rollout's Ticking is unreliable: a replica of an older release clears it on load
	if r.Ticking || r.Fenced && r.Moving() {
		elapsed = min(max(gap, 0), r.saveInterval()*3/2)
	}
	if r.Doubt = max(r.Doubt-max(gap, 0), 0); gap > outageGap {
		r.Doubt = outageGap
	}
	r.Driven += elapsed
	r.Looked = now
	return elapsed
}

// NeedsSave reports whether r should be saved over previous, the record that it was derived from,
// even if no hive has changed. That is the case if the save interval has passed, if the NATS
// server's clock was set back by a second or more, or if State, Step, Renew, Ticking or Tally
// differs.
func (r *Record) NeedsSave(previous *Record) bool {
	interval := idleSaveInterval
	if r.Moving() {
		interval = r.saveInterval()
	}
	return r.Looked-previous.Looked >= interval || previous.Looked-r.Looked >= minSaveInterval || r.State != previous.State || r.Step != previous.Step ||
		r.Renew != previous.Renew || r.Ticking != previous.Ticking || !r.Tally.equal(previous.Tally)
}
