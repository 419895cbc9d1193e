package machine

import (
	"errors"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/wire"
)

// This file defines the progress that a rollout stores for each hive. A hive's "turn" is the moment
// when the rollout selects it.

// Phase is the progress of one hive in a rollout. Waiting is the empty string, so that the many
// waiting hives of a large rollout take no space for it when stored.
type Phase string

// Values of Phase. The normal sequence is Waiting, Selected, Changed; a rollback continues with
// SelectedForRollback and then RolledBack or Stuck.
const (
	Waiting             Phase = ""         // waiting for its turn
	AlreadyChanged      Phase = "already"  // had the change already, so there is nothing to write or roll back
	Selected            Phase = "placed"   // selected; the write may be in flight. Becomes Waiting again if the write is abandoned
	Changed             Phase = "changed"  // the change is written
	SelectedForRollback Phase = "recalled" // selected for rollback; the write may be in flight
	RolledBack          Phase = "back"     // rolled back
	Stuck               Phase = "stuck"    // none of its agents could be rolled back
)

// Reason is the reason why a rollout skips a hive. The status lists such a hive as "left_alone".
type Reason string

// Values of Reason. See skipMessages for the meaning of those without a comment.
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

// skipMessages explains each Reason to operators; "these agents" are those that the plan names. The
// message for Unsupported is built separately, because it names the missing features.
var skipMessages = map[Reason]string{
	Touched:    "these agents were changed outside this rollout",
	Destroyed:  "one of these agents is destroyed",
	Unreadable: "the hive's declaration cannot be read",
	Removed:    "the hive's declaration was removed",
	Forgotten:  "the hive's revision history no longer reaches back far enough",
	Full:       "the hive's declaration would be too large",
	Undeclared: "one of these agents is not declared on the hive; give it a state to add it",
}

// Hive is the stored progress of one hive in a rollout. No field changes merely because time
// passes, so the [Block] that holds it is rarely rewritten.
type Hive struct {
	Name  string `json:"hive"`
	At    uint64 `json:"at"` // declaration revision up to which the rollout has checked for other writers' changes
	Phase Phase  `json:"phase,omitzero"`
	Made  uint64 `json:"made,omitzero"` // revision that the rollout wrote: the change, later the rollback
	Left  Reason `json:"left,omitzero"` // why the hive is skipped; "" if it is not
	// Slot is set from the selection of a hive that needs a slot of the failure budget until the hive
	// gives it back.
	Slot bool `json:"slot,omitzero"`
	// Diverged means that the hive did not have its declared config at its turn, so a rollback does not
	// return it to what it ran.
	Diverged bool `json:"diverged,omitzero"`
	// Counts means that the hive uses the failure budget whenever it is not healthy.
	Counts bool `json:"counts,omitzero"`
	Failed bool `json:"failed,omitzero"` // missed its progress deadline
	Lapsed bool `json:"lapsed,omitzero"` // missed its progress deadline during the rollback

	Unwell bool `json:"unwell,omitzero"` // not healthy
	// NATS server time since which it has been observed in sync; reset to 0 once it is healthy
	Since Millis `json:"since,omitzero"`
	Spent Millis `json:"spent,omitzero"` // progress deadline consumed, not counting the period since From
	// value of [Clock.Driven] when it last became unhealthy or its deadline was reset
	From Millis `json:"from,omitzero"`

	// Inherited is set while the hive is still unhealthy from an earlier rollout and this rollout
	// has not changed it. An inherited hive uses the failure budget.
	Inherited bool `json:"inherited,omitzero"`
	Carried   bool `json:"carried,omitzero"` // was inherited at its turn, and has not been healthy since

	Want       uint64   `json:"want,omitzero"`       // if the plan patches configs: hash of the expected results
	Needs      string   `json:"needs,omitzero"`      // features that the hive must support, separated by commas
	Superseded agentSet `json:"superseded,omitzero"` // agents that a later rollout has taken over
	Partial    bool     `json:"partial,omitzero"`    // the rollback skipped some agents
}

// agentSet is a bit set. Bit i stands for the plan's ith agent in name order.
type agentSet [(maxAgents + 63) / 64]uint64

func (s *agentSet) add(i int)      { s[i/64] |= 1 << (i % 64) }
func (s *agentSet) has(i int) bool { return s[i/64]&(1<<(i%64)) != 0 }

// deadlineUsed returns how much of its progress deadline the hive has consumed. driven, here and
// below, is the current value of [Clock.Driven], the clock that runs only while the rollout is
// running or rolling back.
func (h *Hive) deadlineUsed(driven Millis) Millis {
	if h.Unwell {
		return h.Spent + driven - h.From
	}
	return h.Spent
}

// setHealthy records the hive's health. The progress deadline runs only while the hive is
// unhealthy.
func (h *Hive) setHealthy(healthy bool, driven Millis) {
	switch {
	case healthy:
		h.Spent, h.From, h.Since, h.Unwell = h.deadlineUsed(driven), 0, 0, false
	case !h.Unwell:
		h.From, h.Unwell = driven, true
	}
}

// resetDeadline gives the hive a full progress deadline.
func (h *Hive) resetDeadline(driven Millis) {
	if h.Spent = 0; h.Unwell {
		h.From = driven
	}
}

// markWritten records that the rollout wrote the given revision, and moves the hive to phase to.
// The hive counts as unhealthy until it is observed to be healthy with that revision.
func (h *Hive) markWritten(to Phase, revision uint64, driven Millis) {
	h.Phase, h.Made, h.Unwell, h.Since, h.Needs = to, revision, true, 0, ""
	h.resetDeadline(driven)
}

// writePending reports whether the hive is selected for a change or a rollback, and the result of
// that write has not been recorded yet.
func (h *Hive) writePending() bool { return h.Phase == Selected || h.Phase == SelectedForRollback }

// budgeted reports whether the hive is subject to the failure budget. The rollout waits only for
// such hives to become healthy.
func (h *Hive) budgeted() bool { return h.Inherited || (h.Counts || h.Slot) && h.Left == "" }

// queued reports whether the hive is still waiting for its turn.
func (h *Hive) queued() bool { return h.Phase == Waiting && h.Left == "" }

// usesBudget reports whether the hive occupies one slot of the failure budget now.
func (h *Hive) usesBudget() bool { return h.budgeted() && (h.Unwell || h.writePending()) }

// healthyWithChange reports whether the hive has the rollout's change and is healthy.
func (h *Hive) healthyWithChange() bool {
	return (h.Phase == Changed || h.Phase == AlreadyChanged) && h.Left == "" && !h.Unwell
}

// The hives of a rollout are stored in blocks of BlockSize, one key each. The limits keep a block
// under 144 KiB even with the longest names, and let all blocks fit into one atomic batch write.
const (
	BlockSize = 250
	MaxHives  = 800 * BlockSize
)

// BlocksOf returns the number of blocks needed for the given number of hives.
func BlocksOf(hives int) int { return (hives + BlockSize - 1) / BlockSize }

// Block is a stored run of up to BlockSize hives, sorted by name. A block is only ever written in
// one atomic batch with the rollout's [Record].
type Block struct {
	ID      string `json:"id"`      // must equal [Record.BlockID]
	Version uint64 `json:"version"` // must equal the block's entry in [Record.Blocks]
	Hives   []Hive `json:"hives"`
}

// DecodeBlock decodes and validates a stored block.
func DecodeBlock(value []byte) (b Block, err error) {
	if err := json.Unmarshal(value, &b); err != nil {
		return b, err
	}
	for _, h := range b.Hives {
		if !wire.ValidName(h.Name) || !slices.Contains([]Phase{Waiting, AlreadyChanged, Selected, Changed, SelectedForRollback, RolledBack, Stuck}, h.Phase) {
			return b, errors.New("the block has a hive with an invalid name or an unknown phase")
		}
	}
	return b, nil
}
