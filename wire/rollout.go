package wire

import "strconv"

// The function that makes one change on many hives, and what it keeps.
const (
	Rollout        = "rollout"
	BucketRollouts = "muster_rollouts" // <rollout>: its record; and see RolloutBlockKey, KeyRolloutsActive
	DurableRollout = "muster-rollout"  // on the rollouts: the driver's work queue

	// KeyRolloutsActive lists the rollouts that may be under way. Each that gets under way writes it, so two at once see each other.
	KeyRolloutsActive = "_active.names"

	// RolloutBlockKeys is the pattern of all that [RolloutBlockKey] makes.
	RolloutBlockKeys = rolloutBlocks + "*.*"
	rolloutBlocks    = "_hives."
)

// RolloutBlockKey is the key of a block of a rollout's hives.
func RolloutBlockKey(rollout string, block int) string {
	return rolloutBlocks + rollout + "." + strconv.Itoa(block)
}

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
	RolloutRunning   RolloutStage = "running"   // paused, halted, returning, done
	RolloutPaused    RolloutStage = "paused"    // running, returning
	RolloutHalted    RolloutStage = "halted"    // running, returning
	RolloutReturning RolloutStage = "returning" // returned
	RolloutReturned  RolloutStage = "returned"
	RolloutDone      RolloutStage = "done" // returning
)

// RolloutStages lists them.
func RolloutStages() []RolloutStage {
	return []RolloutStage{RolloutRunning, RolloutPaused, RolloutHalted, RolloutReturning, RolloutReturned, RolloutDone}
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
	Agents     map[string]*Agent `json:"agents"`               // as in declare.apply
	Steps      []string          `json:"steps,omitzero"`       // how many hives are changed by the end of each: "1", "10%", "100%"
	MaxOff     *int              `json:"max_off,omitzero"`     // default 1
	HealthyFor string            `json:"healthy_for,omitzero"` // default 30s
	Deadline   string            `json:"deadline,omitzero"`    // default 5m
	OnFailure  string            `json:"on_failure,omitzero" jsonschema:"enum=halt,enum=return"`
}

// RolloutStarted is the reply of rollout.start.
type RolloutStarted struct {
	Rollout string `json:"rollout"`
	Hives   int    `json:"hives"`
	Changed bool   `json:"changed"`
}

// RolloutStatus is the reply of rollout's status, pause, resume and return.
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
}

// RolloutLine is one rollout of a list.
type RolloutLine struct {
	Rollout string       `json:"rollout"`
	State   RolloutStage `json:"state"`
	Done    int          `json:"done"`
	Hives   int          `json:"hives"`
	Error   Code         `json:"error_code,omitempty"` // CorruptRecord: the record cannot be read
}
