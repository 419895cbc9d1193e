package wire

import "strconv"

// This file defines the messages and keys of rollouts. In the API, "return" means roll back, and
// "off" means out of sync.

// Names of the rollout function and its JetStream resources.
const (
	// Rollout is the name of the function that runs rollouts.
	Rollout = "rollout"
	// BucketRollouts stores the state of each rollout under the rollout's name. Keys that begin
	// with "_" hold auxiliary data.
	BucketRollouts = "muster_rollouts"
	// DurableRollout is the durable consumer on [BucketRollouts] that distributes unfinished rollouts
	// among the replicas.
	DurableRollout = "muster-rollout"

	// KeyRolloutsActive is the key that lists the rollouts that may be running, paused or rolling
	// back. A rollout must write this key with compare-and-set to become active. If two overlapping
	// rollouts start at the same time, one of the writes fails, and that rollout then detects the
	// other.
	KeyRolloutsActive = "_active.names"

	// RolloutBlockKeys is a wildcard key that matches every [RolloutBlockKey],
	// [RolloutCancelledKey] and [RolloutUnhealthyKey].
	RolloutBlockKeys   = rolloutHivesPrefix + "*.*"
	rolloutHivesPrefix = "_hives."
)

// RolloutBlockKey returns the key of one block of a rollout's per-hive state. That state is split
// into numbered blocks to keep each value small.
func RolloutBlockKey(rollout string, block int) string {
	return rolloutHivesPrefix + rollout + "." + strconv.Itoa(block)
}

// RolloutCancelledKey returns the key that marks a rollout as cancelled when its stored state is
// corrupt. The key holds the revision of the corrupt value, which is never overwritten.
func RolloutCancelledKey(rollout string) string { return rolloutHivesPrefix + rollout + ".cancelled" }

// RolloutUnhealthyKey returns the key that lists the hives on which earlier rollouts left the agent
// unhealthy.
func RolloutUnhealthyKey(agent string) string { return rolloutHivesPrefix + "_unhealthy." + agent }

// Attribution of a hive's change to the rollout that made it, for the hive's history.
const (
	// HeaderRollout is the request header in which a rollout sends its name when it changes a hive.
	// Muster ignores it if the NATS server identifies the requesting user, so that such a user cannot
	// pose as a rollout. In the recommended setup, the server identifies every user except admins and
	// Muster's own functions.
	HeaderRollout = "Muster-Rollout"
	// ByRollout, followed by the rollout's name, is recorded as the author and the cause of such a
	// change; see [HistoryLine].
	ByRollout = "rollout:"
)

// RolloutStage is the state of a rollout.
type RolloutStage string

// States of a rollout. The comment on each gives the states that may follow it.
const (
	// RolloutRunning is changing hives. Next: paused, halted, returning, done, cancelled.
	RolloutRunning RolloutStage = "running"
	// RolloutPaused was paused by a user. Next: running, returning, cancelled.
	RolloutPaused RolloutStage = "paused"
	// RolloutHalted has failed, or its rollback has, and changes no more hives. Next: running,
	// returning, returned, cancelled, superseded.
	RolloutHalted RolloutStage = "halted"
	// RolloutReturning is rolling back. Next: returned, halted, cancelled.
	RolloutReturning RolloutStage = "returning"
	// RolloutReturned has been rolled back. This state is final.
	RolloutReturned RolloutStage = "returned"
	// RolloutDone has completed its last step. Next: returning.
	RolloutDone RolloutStage = "done"
	// RolloutCancelled was ended by a user, with its hives left as they were. Next: returning.
	RolloutCancelled RolloutStage = "cancelled"
	// RolloutSuperseded had halted, and later rollouts have since taken over every hive that it
	// changed. Next: running, returning.
	RolloutSuperseded RolloutStage = "superseded"
)

// RolloutStages returns all states of a rollout.
func RolloutStages() []RolloutStage {
	return []RolloutStage{
		RolloutRunning, RolloutPaused, RolloutHalted, RolloutReturning, RolloutReturned, RolloutDone, RolloutCancelled, RolloutSuperseded,
	}
}

// Values of [RolloutStart.OnFailure].
const (
	OnFailureHalt   = "halt"   // stop, and leave the hives as they are
	OnFailureReturn = "return" // roll back
)

// RolloutStart is the request body of rollout.start. Set exactly one of Select, Hives and All. The
// list of hives is fixed when the rollout starts.
type RolloutStart struct {
	Select map[string]string `json:"select,omitzero"` // the hives that have all of these labels
	Hives  []string          `json:"hives,omitzero"`  // the hives with these names
	All    bool              `json:"all,omitzero"`    // every hive that has a declaration
	// Agents is the change to make on each hive, by agent name, as in [Apply.Agents].
	Agents map[string]*Agent `json:"agents"`
	// Steps gives the total number of hives to have changed by the end of each step, as a count or
	// a percentage, such as "1", "10%", "100%". The last step must be "100%", and the default is
	// that single step. The numbers tag lets JSON callers send a count without quotes.
	Steps []string `json:"steps,omitzero" numbers:"as text"`
	// MaxOff is the failure budget: how many changed hives may be unhealthy at the same time. The
	// rollout fails at the latest when this many hives have failed (see Deadline). The default is
	// 1.
	MaxOff *int `json:"max_off,omitzero"`
	// HealthyFor is how long a changed hive must stay in sync to count as healthy, as a Go
	// duration. The default is "30s".
	HealthyFor string `json:"healthy_for,omitzero"`
	// Deadline is how long in total a changed hive may be unhealthy before it counts as failed, as
	// a Go duration. The default is "5m".
	Deadline string `json:"deadline,omitzero"`
	// OnFailure is [OnFailureHalt], the default, or [OnFailureReturn].
	OnFailure string `json:"on_failure,omitzero" jsonschema:"enum=halt,enum=return"`
	// Exclude lists hives to remove from the selection.
	Exclude []string `json:"exclude,omitzero"`
	// DryRun returns a [RolloutPreview] and starts nothing.
	DryRun bool `json:"dry_run,omitzero"`
}

// RolloutStarted is the reply to rollout.start.
type RolloutStarted struct {
	Rollout string `json:"rollout"`
	Hives   int    `json:"hives"`   // number of selected hives
	Changed bool   `json:"changed"` // false for a dry run, or if the same rollout was already started

	Preview *RolloutPreview `json:"preview,omitzero"` // only for a dry run
}

// RolloutPreview describes what a rollout would change.
type RolloutPreview struct {
	Changes   []RolloutChange `json:"changes"`
	Unchanged int             `json:"unchanged"`        // number of hives that already have the change
	Omitted   int             `json:"omitted,omitzero"` // number of hives left out of Changes for size
}

// RolloutChange is a group of hives in a [RolloutPreview] that would get the same change, or be
// skipped for the same reason.
type RolloutChange struct {
	Hives  []string               `json:"hives"`            // names of the first few hives
	Count  int                    `json:"count"`            // number of hives in the group
	Agents map[string]AgentChange `json:"agents,omitempty"` // From and To hold only the fields that differ
	Error  string                 `json:"error,omitzero"`   // why the hives would be skipped

	Warning string `json:"warning,omitzero"` // a probable mistake in a resulting config
}

// RolloutRemoved is the reply to rollout.remove.
type RolloutRemoved struct {
	Rollout string `json:"rollout"`
	Changed bool   `json:"changed"` // false if there was no such rollout
}

// RolloutStatus is the reply to rollout.status, rollout.pause, rollout.resume, rollout.return and
// rollout.cancel.
type RolloutStatus struct {
	Rollout string       `json:"rollout"`
	By      string       `json:"by"` // the user who started the rollout
	State   RolloutStage `json:"state"`
	Step    int          `json:"step"`  // the current step, counted from 1
	Hives   int          `json:"hives"` // number of selected hives
	RolloutCounts
	WaitingFor string        `json:"waiting_for"` // what the rollout is waiting for, as text
	Message    string        `json:"message"`     // why it failed, or what could not be rolled back
	Worst      []RolloutHive `json:"worst"`       // up to 20 hives with problems, failed ones first

	Automatic bool `json:"automatic,omitzero"` // the rollout has started its rollback by itself
	// RollbackFailure is set if the rollout has halted during its rollback. Message ends with this text.
	RollbackFailure string `json:"rollback_failure,omitzero"`
}

// RolloutCounts counts a rollout's hives by condition. A hive is counted in at most one of the
// first five fields: the first that applies of LeftAlone, Failed, Done, Off and Silent. The
// remaining hives are in sync, but do not have the change or have not proved healthy with it yet.
type RolloutCounts struct {
	Done      int `json:"done"`          // healthy with the change
	Off       int `json:"off"`           // out of sync, whether changed or not
	Failed    int `json:"failed"`        // unhealthy for longer than the deadline, even if recovered since
	Silent    int `json:"silent"`        // not reporting, whether changed or not
	LeftAlone int `json:"left_alone"`    // skipped, for example because another writer changed the agent
	Back      int `json:"back,omitzero"` // rolled back, regardless of their current condition
}

// RolloutHive describes a hive that has a problem in a rollout.
type RolloutHive struct {
	Hive string `json:"hive"`
	// Why is the JSON name of the [RolloutCounts] field that counts this hive.
	Why string `json:"why" jsonschema:"enum=failed,enum=off,enum=silent,enum=left_alone"`
	// Error describes the problem.
	Error string `json:"error"`
}

// Rollouts is the reply to rollout.list: one page of rollouts.
type Rollouts struct {
	Rollouts []RolloutLine `json:"rollouts"`
	Next     string        `json:"next"` // [Page.After] for the next page; "" on the last page

	Summary *RolloutSummary `json:"summary,omitzero"` // only on the first page
}

// RolloutSummary summarizes all rollouts, so that a status display need not page through those that
// have ended.
type RolloutSummary struct {
	Counts     map[string]int `json:"counts"`     // rollouts per state, or under "unreadable"
	Unfinished []RolloutLine  `json:"unfinished"` // up to 50, halted and unreadable ones first
}

// RolloutLine is one entry of [Rollouts].
type RolloutLine struct {
	Rollout string       `json:"rollout"`
	State   RolloutStage `json:"state"`
	Done    int          `json:"done"`                 // number of hives that are healthy with the change
	Hives   int          `json:"hives"`                // number of selected hives
	Error   Code         `json:"error_code,omitempty"` // [CorruptRecord] if the stored state is unreadable
}
