package wire

import "strconv"

// The function that makes one change on many hives, and what it keeps.
const (
	Rollout        = "rollout"
	BucketRollouts = "muster_rollouts" // <rollout>: its record; and see RolloutBlockKey, KeyRolloutsActive
	DurableRollout = "muster-rollout"  // on the rollouts: the driver's work queue

	// KeyRolloutsActive lists the rollouts that may be under way. Each that gets under way writes it, so two at once see each other.
	KeyRolloutsActive = "_active.names"

	// RolloutBlockKeys matches [RolloutBlockKey], [RolloutCancelledKey] and [RolloutUnhealthyKey].
	RolloutBlockKeys = rolloutBlocks + "*.*"
	rolloutBlocks    = "_hives."
)

// RolloutBlockKey is the key of a block of a rollout's hives.
func RolloutBlockKey(rollout string, block int) string {
	return rolloutBlocks + rollout + "." + strconv.Itoa(block)
}

// RolloutCancelledKey holds the revision of a corrupt rollout record that was cancelled. The record
// itself is not overwritten.
func RolloutCancelledKey(rollout string) string { return rolloutBlocks + rollout + ".cancelled" }

// RolloutUnhealthyKey lists the hives on which rollouts left an agent unhealthy.
func RolloutUnhealthyKey(agent string) string { return rolloutBlocks + "_unhealthy." + agent }

// HeaderRollout names the rollout that asks for a change. The revision has ByRollout and that name as its cause, and as who asked.
// It is ignored where the server names a user, which it does for all but functions and admins.
const (
	HeaderRollout = "Muster-Rollout"
	ByRollout     = "rollout:"
)

// RolloutStage is the state of a rollout.
type RolloutStage string

// States of a rollout, each with those that may follow it.
const (
	RolloutRunning   RolloutStage = "running"   // paused, halted, returning, done, cancelled
	RolloutPaused    RolloutStage = "paused"    // running, returning, cancelled
	RolloutHalted    RolloutStage = "halted"    // running, returning, cancelled, superseded
	RolloutReturning RolloutStage = "returning" // returned, cancelled
	RolloutReturned  RolloutStage = "returned"
	RolloutDone      RolloutStage = "done" // returning

	RolloutCancelled  RolloutStage = "cancelled"  // returning
	RolloutSuperseded RolloutStage = "superseded" // running, returning
)

// RolloutStages lists them.
func RolloutStages() []RolloutStage {
	return []RolloutStage{
		RolloutRunning, RolloutPaused, RolloutHalted, RolloutReturning, RolloutReturned, RolloutDone, RolloutCancelled, RolloutSuperseded,
	}
}

// What a rollout does when it has failed.
const (
	OnFailureHalt   = "halt"
	OnFailureReturn = "return"
)

// RolloutStart is the body of rollout.start. It has exactly one of Select, Hives and All.
type RolloutStart struct {
	Select     map[string]string `json:"select,omitzero"` // hives that have all of these labels
	Hives      []string          `json:"hives,omitzero"`
	All        bool              `json:"all,omitzero"`
	Agents     map[string]*Agent `json:"agents"`                           // as in declare.apply
	Steps      []string          `json:"steps,omitzero" numbers:"as text"` // how many hives are changed by the end of each: "1", "10%", "100%"
	MaxOff     *int              `json:"max_off,omitzero"`                 // default 1
	HealthyFor string            `json:"healthy_for,omitzero"`             // default 30s
	Deadline   string            `json:"deadline,omitzero"`                // default 5m
	OnFailure  string            `json:"on_failure,omitzero" jsonschema:"enum=halt,enum=return"`
	Exclude    []string          `json:"exclude,omitzero"` // hives to leave out of the selection
	DryRun     bool              `json:"dry_run,omitzero"` // reply with a preview and start nothing
}

// RolloutStarted is the reply of rollout.start.
type RolloutStarted struct {
	Rollout string `json:"rollout"`
	Hives   int    `json:"hives"`
	Changed bool   `json:"changed"`

	Preview *RolloutPreview `json:"preview,omitzero"` // of a dry run
}

// RolloutPreview is what a rollout would do.
type RolloutPreview struct {
	Changes   []RolloutChange `json:"changes"`
	Unchanged int             `json:"unchanged"`        // hives that already have the change
	Omitted   int             `json:"omitted,omitzero"` // hives whose groups do not fit in the reply
}

// RolloutChange is a group of hives that would get the same change, or be skipped for the same reason.
type RolloutChange struct {
	Hives  []string               `json:"hives"` // the first few
	Count  int                    `json:"count"`
	Agents map[string]AgentChange `json:"agents,omitempty"` // from and to hold only the fields that differ
	Error  string                 `json:"error,omitzero"`   // why the hives would be skipped

	Warning string `json:"warning,omitzero"` // a probable mistake in a resulting config
}

// RolloutRemoved is the reply of rollout.remove.
type RolloutRemoved struct {
	Rollout string `json:"rollout"`
	Changed bool   `json:"changed"` // false if there was no such rollout
}

// RolloutStatus is the reply of rollout's status, pause, resume, return and cancel.
type RolloutStatus struct {
	Rollout string       `json:"rollout"`
	By      string       `json:"by"` // who started it
	State   RolloutStage `json:"state"`
	Step    int          `json:"step"` // from 1
	Hives   int          `json:"hives"`
	RolloutCounts
	WaitingFor string        `json:"waiting_for"`
	Message    string        `json:"message"` // why it has failed, or what could not be taken back
	Worst      []RolloutHive `json:"worst"`
}

// RolloutCounts sorts the hives of a rollout. Up to LeftAlone none is counted twice, and the rest is in sync.
type RolloutCounts struct {
	Done      int `json:"done"` // healthy with the change
	Off       int `json:"off"`
	Failed    int `json:"failed"`
	Silent    int `json:"silent"`
	LeftAlone int `json:"left_alone"`
	Back      int `json:"back,omitzero"` // taken back, however they are now
}

// RolloutHive is a hive with which something is wrong.
type RolloutHive struct {
	Hive  string `json:"hive"`
	Why   string `json:"why" jsonschema:"enum=failed,enum=off,enum=silent,enum=left_alone"`
	Error string `json:"error"`
}

// Rollouts is the reply of rollout.list.
type Rollouts struct {
	Rollouts []RolloutLine `json:"rollouts"`
	Next     string        `json:"next"`

	Summary *RolloutSummary `json:"summary,omitzero"` // on the first page
}

// RolloutSummary covers all rollouts, so that a status screen need not page through ended ones.
type RolloutSummary struct {
	Counts     map[string]int `json:"counts"`     // by state, or "unreadable"
	Unfinished []RolloutLine  `json:"unfinished"` // up to 50, halted and unreadable ones first
}

// RolloutLine is one rollout of a list.
type RolloutLine struct {
	Rollout string       `json:"rollout"`
	State   RolloutStage `json:"state"`
	Done    int          `json:"done"`
	Hives   int          `json:"hives"`
	Error   Code         `json:"error_code,omitempty"` // CorruptRecord: the record cannot be read
}
