package machine

import "muster/wire"

// Record is a rollout without its hives. Its slices and maps are shared between copies: they are replaced, never changed.
type Record struct {
	ID     string   `json:"id"`     // of this use of the name
	Digest string   `json:"digest"` // of what was asked for
	By     string   `json:"by"`
	Plan   Plan     `json:"plan"`
	Hives  int      `json:"hives"`
	Blocks []uint64 `json:"blocks"` // the version of each block of hives

	Started Millis `json:"started_ms,omitzero"` // by the server's clock; 0 if an older replica wrote the record
	Fenced  bool   `json:"-"`                   // older replicas must not drive it; see [Record.BlockID]

	State   wire.RolloutStage `json:"state"`
	Step    int               `json:"step"` // from 0
	Message string            `json:"message,omitzero"`
	Renew   bool              `json:"renew,omitzero"` // the next look gives every hive a new deadline
	Clock
	Tally Tally `json:"tally"`
}

// Clock is the time of a rollout.
type Clock struct {
	Looked  Millis `json:"looked_ms"`          // when the last look was that is stored, by the server's clock
	Ticking bool   `json:"ticking,omitzero"`   // it has been running or returning since then
	Driven  Millis `json:"driven_ms"`          // for how long in all: what deadlines go by
	Lonely  Millis `json:"lonely_ms,omitzero"` // for how long silent hives have waited for one that is healthy with the change
	Doubt   Millis `json:"doubt_ms,omitzero"`  // for how much longer silence may be that of an outage
}

// Begin is the record of a rollout that has just been asked for.
func Begin(id string, p Plan, hives int, now Millis) Record {
	return Record{
		ID: id, Plan: p, Hives: hives, Blocks: make([]uint64, BlocksOf(hives)), State: wire.RolloutRunning,
		Started: now, Clock: Clock{Looked: now}, Tally: Tally{WaitingFor: firstLook},
	}
}

const firstLook = "a replica to look at the hives"

// Exists tells whether the name is that of a rollout.
func (r *Record) Exists() bool { return r.State != "" }

// Ended tells whether nobody drives it any more, and its name is free.
func (r *Record) Ended() bool { return r.Exists() && !r.Active() && r.State != wire.RolloutHalted }

// Moving tells whether it changes hives, and deadlines run.
func (r *Record) Moving() bool {
	return r.State == wire.RolloutRunning || r.State == wire.RolloutReturning
}

// Active tells whether it has its agents on its hives to itself.
func (r *Record) Active() bool { return r.Moving() || r.State == wire.RolloutPaused }

// Pause has it change no more hives. Like Resume and Return it is false where the state does not allow that.
func (r *Record) Pause() bool {
	if r.State == wire.RolloutRunning {
		r.State, r.Ticking = wire.RolloutPaused, false
	}
	return r.State == wire.RolloutPaused
}

// Resume has it go on; after a failure with new deadlines.
func (r *Record) Resume() bool {
	failed := r.State == wire.RolloutHalted || r.State == wire.RolloutSuperseded
	if failed {
		r.Renew, r.Message = true, ""
		r.Tally.forgive()
	}
	if failed || r.State == wire.RolloutPaused {
		r.State, r.Tally.WaitingFor = wire.RolloutRunning, firstLook
	}
	return r.State == wire.RolloutRunning
}

// Return has it take back what it changed.
func (r *Record) Return() bool {
	if r.State == wire.RolloutCancelled || r.State == wire.RolloutSuperseded {
		r.Message = ""
	}
	if r.State != wire.RolloutReturning && r.State != wire.RolloutReturned {
		r.State, r.Renew, r.Tally.WaitingFor = wire.RolloutReturning, true, firstLook
	}
	return true
}

// Cancel ends the rollout and leaves its hives as they are. It returns false if the rollout has
// ended in another way.
func (r *Record) Cancel() bool {
	if !r.Ended() {
		r.end(wire.RolloutCancelled, "cancelled while "+string(r.State))
	}
	return r.State == wire.RolloutCancelled
}

// end moves to a final state, and keeps the cause of an earlier failure in the message.
func (r *Record) end(state wire.RolloutStage, why string) {
	r.State, r.Message, r.Ticking, r.Tally.WaitingFor = state, joinMessages(why, r.Message), false, ""
}

func joinMessages(a, b string) string {
	if a == "" || b == "" {
		return a + b
	}
	return a + "; " + b
}

// ForthID is the request id of the change on every hive, and of what calls it off.
func (r *Record) ForthID() string { return r.ID + "-forth" }

// BackID is the request id of taking it back.
func (r *Record) BackID() string { return r.ID + "-back" }

// How a rollout keeps time. A look is stored at least every beat, so a much longer gap is time in which nobody drove.
const (
	minBeat, maxBeat Millis = 1000, 5000
	restBeat         Millis = 10_000 // while it does not move

	// After so long a gap NATS may have been away, and every report be stale. Hives get as long again to be heard.
	outage Millis = 15_000
)

// beat is how often a rollout that only waits is saved. Up to one and a half beats of an outage
// count towards deadlines, so the beat is a small fraction of the deadline.
func (r *Record) beat() Millis { return min(max(r.Plan.Deadline/60, minBeat), maxBeat) }

// tick moves the clock on to a look.
func (r *Record) tick(now Millis) (passed Millis) {
	gap := now - r.Looked
	if r.Ticking || r.Fenced && r.Moving() { // an older replica clears Ticking whenever it meets the fence
		passed = min(max(gap, 0), r.beat()*3/2)
	}
	if r.Doubt = max(r.Doubt-max(gap, 0), 0); gap > outage {
		r.Doubt = outage
	}
	r.Driven += passed
	r.Looked = now
	return passed
}

// Newsworthy tells whether a record is to be stored over the one that it was made from, even if no hive has changed.
func (r *Record) Newsworthy(was *Record) bool {
	every := restBeat
	if r.Moving() {
		every = r.beat()
	}
	return r.Looked-was.Looked >= every || was.Looked-r.Looked >= minBeat || r.State != was.State || r.Step != was.Step ||
		r.Renew != was.Renew || r.Ticking != was.Ticking || !r.Tally.equal(was.Tally)
}
