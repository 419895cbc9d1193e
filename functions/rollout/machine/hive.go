package machine

import (
	"errors"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/wire"
)

// Phase is how far a hive has come. Most hives of a large rollout wait, so that takes no room.
type Phase string

// Phases, each with those that may follow it.
const (
	Waiting  Phase = ""         // Placed, Already
	Already  Phase = "already"  // it was as wanted before: nothing to change or take back
	Placed   Phase = "placed"   // its change may be on its way: Changed, or Waiting when that is called off
	Changed  Phase = "changed"  // Recalled
	Recalled Phase = "recalled" // its return may be on its way: Back, Stuck
	Back     Phase = "back"
	Stuck    Phase = "stuck" // none of its agents could be rolled back
)

// Reason is why a hive is left alone.
type Reason string

// Reasons.
const (
	Touched    Reason = "touched"
	Destroyed  Reason = "destroyed"
	Unreadable Reason = "unreadable"
	Removed    Reason = "removed"
	Forgotten  Reason = "forgotten"
	Full       Reason = "full"

	Undeclared  Reason = "undeclared"  // the plan gives no state for an agent that the hive lacks
	Unsupported Reason = "unsupported" // the hive lacks a feature that the new config needs
)

var reasons = map[Reason]string{
	Touched:    "somebody else has changed these agents",
	Destroyed:  "one of these agents is destroyed",
	Unreadable: "its declaration cannot be read",
	Removed:    "its declaration was removed",
	Forgotten:  "its history no longer reaches back far enough",
	Full:       "its declaration would be too large",
	Undeclared: "one of these agents is not declared there; give it a state to add it",
}

// Hive is what a rollout keeps of one hive. Time alone changes nothing in it, so its block is seldom written.
type Hive struct {
	Name   string `json:"hive"`
	At     uint64 `json:"at"` // up to this revision nobody else has changed the agents
	Phase  Phase  `json:"phase,omitzero"`
	Made   uint64 `json:"made,omitzero"` // the revision of its change, then that of its return
	Left   Reason `json:"left,omitzero"`
	Counts bool   `json:"counts,omitzero"` // it was healthy at its turn, or since
	Failed bool   `json:"failed,omitzero"`
	Lapsed bool   `json:"lapsed,omitzero"` // it is back, and has used up its deadline

	Unwell bool   `json:"unwell,omitzero"` // not healthy
	Since  Millis `json:"since,omitzero"`  // it is seen to be in sync, by the server's clock; kept until it is healthy
	Spent  Millis `json:"spent,omitzero"`  // of its deadline, up to From while it is unwell
	From   Millis `json:"from,omitzero"`   // by [Clock.Driven]

	// Inherited is set while the hive is still unhealthy from an earlier rollout and this one has not
	// changed it. It uses the failure budget meanwhile.
	Inherited bool `json:"inherited,omitzero"`
	Carried   bool `json:"carried,omitzero"` // it was inherited at its turn, and has not been healthy since

	Want       uint64   `json:"want,omitzero"`       // with a patch: the fingerprint of the agents after the change
	Needs      string   `json:"needs,omitzero"`      // features that the hive must report, separated by commas
	Superseded agentSet `json:"superseded,omitzero"` // agents that a later rollout has taken over
	Partial    bool     `json:"partial,omitzero"`    // the rollback skipped some agents
}

// agentSet is a bit set over a plan's agents, in order of name.
type agentSet [(maxAgents + 63) / 64]uint64

func (s *agentSet) add(i int)      { s[i/64] |= 1 << (i % 64) }
func (s *agentSet) has(i int) bool { return s[i/64]&(1<<(i%64)) != 0 }

// used is how much of its deadline is gone.
func (h *Hive) used(driven Millis) Millis {
	if h.Unwell {
		return h.Spent + driven - h.From
	}
	return h.Spent
}

// setHealthy stops or starts its deadline.
func (h *Hive) setHealthy(healthy bool, driven Millis) {
	switch {
	case healthy:
		h.Spent, h.From, h.Since, h.Unwell = h.used(driven), 0, 0, false
	case !h.Unwell:
		h.From, h.Unwell = driven, true
	}
}

// renew gives it a whole deadline.
func (h *Hive) renew(driven Millis) {
	if h.Spent = 0; h.Unwell {
		h.From = driven
	}
}

// moved notes a revision of ours, with which the hive has to become healthy.
func (h *Hive) moved(to Phase, revision uint64, driven Millis) {
	h.Phase, h.Made, h.Unwell, h.Since, h.Needs = to, revision, true, 0, ""
	h.renew(driven)
}

// due tells whether declare is to be asked to change it, forth or back.
func (h *Hive) due() bool { return h.Phase == Placed || h.Phase == Recalled }

// counted tells whether it takes places and is waited for.
func (h *Hive) counted() bool { return h.Inherited || h.Counts && h.Left == "" && !h.Lapsed }

// queued reports whether the hive is still waiting for its turn.
func (h *Hive) queued() bool { return h.Phase == Waiting && h.Left == "" }

// hasPlace tells whether it takes a place.
func (h *Hive) hasPlace() bool { return h.counted() && (h.Unwell || h.due()) }

// proves tells whether it is healthy with the change.
func (h *Hive) proves() bool {
	return (h.Phase == Changed || h.Phase == Already) && h.Left == "" && !h.Unwell
}

// A block of the longest names stays under 128 KiB, and all blocks of a rollout fit into one atomic batch.
const (
	BlockSize = 250
	MaxHives  = 800 * BlockSize
)

// BlocksOf is how many blocks so many hives take.
func BlocksOf(hives int) int { return (hives + BlockSize - 1) / BlockSize }

// Block is some hives of a rollout, in order of name. It is written only together with the record.
type Block struct {
	ID      string `json:"id"`
	Version uint64 `json:"version"`
	Hives   []Hive `json:"hives"`
}

// DecodeBlock reads one.
func DecodeBlock(value []byte) (b Block, err error) {
	if err := json.Unmarshal(value, &b); err != nil {
		return b, err
	}
	for _, h := range b.Hives {
		if !wire.ValidName(h.Name) || !slices.Contains([]Phase{Waiting, Already, Placed, Changed, Recalled, Back, Stuck}, h.Phase) {
			return b, errors.New("it has a hive without a name, or in a phase that is not known")
		}
	}
	return b, nil
}
