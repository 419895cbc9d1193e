package wire

// Prune is the body of declare.prune.
type Prune struct {
	DryRun bool `json:"dry_run,omitzero"`
}

// Pruned is the reply of declare.prune.
type Pruned struct {
	Hive     string      `json:"hive"`
	Revision uint64      `json:"revision"`
	Changed  bool        `json:"changed"`
	Pruned   []string    `json:"pruned"`
	Kept     []KeptAgent `json:"kept,omitempty"` // up to 100
}

// KeptAgent is a destroyed agent that cannot be pruned yet.
type KeptAgent struct {
	Agent   string `json:"agent"`
	Reason  string `json:"reason" jsonschema:"enum=unconfirmed,enum=rollout"`
	Rollout string `json:"rollout,omitzero"` // with [KeptRollout]
}

// Reasons why a destroyed agent is kept.
const (
	KeptUnconfirmed = "unconfirmed" // the hive has not reported it destroyed
	KeptRollout     = "rollout"     // an unfinished rollout names it, and would declare it again
)
