package wire

// This file defines the two requests that delete data from a declaration. declare.prune deletes the
// entries of destroyed agents, and declare.remove deletes the whole declaration. "Destroyed" here
// refers to an agent's desired state; the hive may not have destroyed the agent yet.

// Prune is the request body of declare.prune, which deletes the entries of destroyed agents from a
// hive's declaration.
type Prune struct {
	DryRun bool `json:"dry_run,omitzero"` // return the result, but store nothing
}

// Pruned is the reply to declare.prune.
type Pruned struct {
	Hive     string      `json:"hive"`
	Revision uint64      `json:"revision"`       // of the declaration
	Changed  bool        `json:"changed"`        // true if at least one entry was pruned
	Pruned   []string    `json:"pruned"`         // agents whose entries were deleted
	Kept     []KeptAgent `json:"kept,omitempty"` // up to 100 destroyed agents that remain
}

// KeptAgent is a destroyed agent whose entry cannot be pruned yet.
type KeptAgent struct {
	Agent string `json:"agent"`
	// Reason is [KeptUnconfirmed], [KeptRollout] or [KeptApp].
	Reason string `json:"reason" jsonschema:"enum=unconfirmed,enum=rollout,enum=app"`
	// Rollout names the rollout if Reason is [KeptRollout].
	Rollout string `json:"rollout,omitzero"`
}

// Values of [KeptAgent.Reason].
const (
	// KeptUnconfirmed means that the hive has not reported the agent as destroyed.
	KeptUnconfirmed = "unconfirmed"
	// KeptRollout means that an unfinished rollout includes the agent. If the entry were pruned, the
	// rollout would declare the agent again.
	KeptRollout = "rollout"
	// KeptApp means that an app has the agent's name, and would declare the agent again.
	KeptApp = "app"
)

// RemoveHive is the request body of declare.remove, which deletes a hive's declaration, status
// report and labels.
type RemoveHive struct {
	// Confirm must repeat the hive's name, as a guard against mistakes.
	Confirm string `json:"confirm"`
	// Force removes the declaration even if some of its agents are not destroyed. Those agents keep
	// running on the host.
	Force bool `json:"force,omitzero"`
}

// HiveRemoved is the reply to declare.remove.
type HiveRemoved struct {
	Hive     string `json:"hive"`
	Revision uint64 `json:"revision"` // of the removal; pass it as [Undo.Revision] to restore the hive
	Changed  bool   `json:"changed"`  // false if the hive had already been removed

	// Unconfirmed lists up to 100 destroyed agents that may still be running, because the hive
	// never reported their destruction. It is nil if there are none. It is a pointer because a
	// slice field would prevent comparing HiveRemoved values with ==.
	Unconfirmed *[]string `json:"unconfirmed,omitzero"`
	// Warning explains to an operator how to get the unconfirmed agents destroyed.
	Warning string `json:"warning,omitzero"`
}

// HeaderCEUnconfirmed is a header of the delete marker that declare.remove stores. It holds
// [HiveRemoved.Unconfirmed], separated by commas.
const HeaderCEUnconfirmed = "ce-unconfirmed"

// HeaderCELabels is a header of the delete marker that declare.remove stores. It holds the revision
// of the hive's labels at the time of the removal, so that a retried removal does not delete labels
// that were set later.
const HeaderCELabels = "ce-labels"
