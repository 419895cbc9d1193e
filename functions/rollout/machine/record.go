package machine

import (
	"cmp"
	"errors"
	"slices"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/runtime/store"
	"muster/wire"
)

// Record is a rollout without its hives. Its slices and maps are shared between copies: they are replaced, never changed.
type Record struct {
	ID     string   `json:"id"`     // of this use of the name
	Digest string   `json:"digest"` // of what was asked for
	By     string   `json:"by"`
	Plan   Plan     `json:"plan"`
	Hives  int      `json:"hives"`
	Blocks []uint64 `json:"blocks"` // the version of each block of hives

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

// Codec stores records.
var Codec = store.Codec[*Record]{
	New:    func() *Record { return &Record{} },
	Clone:  func(r *Record) *Record { return new(*r) },
	Decode: decode,
	Encode: func(r *Record) []byte { return Encode(r) },
}

// Encode is a value of this package as it is stored, configs byte for byte.
func Encode(v any) []byte {
	b, err := json.Marshal(v, json.Deterministic(true), jsontext.PreserveRawStrings(true), jsontext.AllowInvalidUTF8(true))
	if err != nil {
		panic(err) // numbers, texts, and configs that were read as JSON
	}
	return b
}

func decode(value []byte) (*Record, error) {
	r := &Record{}
	if err := json.Unmarshal(value, r); err != nil {
		return nil, err
	}
	if !wire.ValidName(r.ID) || !slices.Contains(wire.RolloutStages(), r.State) || r.Step < 0 || r.Step >= len(r.Plan.Steps) ||
		r.Hives < 1 || len(r.Blocks) != BlocksOf(r.Hives) {
		return nil, errors.New("its id, state, step or number of hives is none that a rollout can have")
	}
	_, err := compact(r.Plan.Agents)
	if err = cmp.Or(err, r.Plan.check()); err != nil {
		return nil, errors.New(wire.AsError(err).Message)
	}
	return r, nil
}

// Begin is the record of a rollout that has just been asked for.
func Begin(id string, p Plan, hives int, now Millis) Record {
	return Record{
		ID: id, Plan: p, Hives: hives, Blocks: make([]uint64, BlocksOf(hives)), State: wire.RolloutRunning,
		Clock: Clock{Looked: now}, Tally: Tally{WaitingFor: firstLook},
	}
}

const firstLook = "a replica to look at the hives"

// Exists tells whether the name is that of a rollout.
func (r *Record) Exists() bool { return r.State != "" }

// Ended tells whether nobody drives it any more, and its name is free.
func (r *Record) Ended() bool { return r.State == wire.RolloutDone || r.State == wire.RolloutReturned }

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
	if r.State == wire.RolloutHalted {
		r.Renew, r.Message = true, ""
		r.Tally.forgive()
	}
	if r.State == wire.RolloutHalted || r.State == wire.RolloutPaused {
		r.State, r.Tally.WaitingFor = wire.RolloutRunning, firstLook
	}
	return r.State == wire.RolloutRunning
}

// Return has it take back what it changed.
func (r *Record) Return() bool {
	if r.State != wire.RolloutReturning && r.State != wire.RolloutReturned {
		r.State, r.Renew, r.Tally.WaitingFor = wire.RolloutReturning, true, firstLook
	}
	return true
}

// ForthID is the request id of the change on every hive, and of what calls it off.
func (r *Record) ForthID() string { return r.ID + "-forth" }

// BackID is the request id of taking it back.
func (r *Record) BackID() string { return r.ID + "-back" }

// How a rollout keeps time. A look is stored at least every beat, so a much longer gap is time in which nobody drove.
const (
	beat     Millis = 1000
	restBeat Millis = 10_000 // while it does not move
	maxTick  Millis = 1500

	// After so long a gap NATS may have been away, and every report be stale. Hives get as long again to be heard.
	outage Millis = 15_000
)

// tick moves the clock on to a look.
func (r *Record) tick(now Millis) (passed Millis) {
	gap := now - r.Looked
	if r.Ticking {
		passed = min(max(gap, 0), maxTick)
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
		every = beat
	}
	return r.Looked-was.Looked >= every || was.Looked-r.Looked >= beat || r.State != was.State || r.Step != was.Step ||
		r.Renew != was.Renew || r.Ticking != was.Ticking || !r.Tally.equal(was.Tally)
}
