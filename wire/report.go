package wire

import "time"

// Report is what a hive writes to its key of [BucketReported].
type Report struct {
	WantedRevision uint64                 `json:"wanted_revision"` // the revision it follows, 0 for none seen
	ReportedAt     time.Time              `json:"reported_at"`     // by the hive's clock
	Agents         map[string]ReportAgent `json:"agents"`

	// Before is what may be here of agents that are not as the revision above has them: the last one that they were right by. The hive's next
	// process reads it.
	Before map[string]uint64 `json:"before,omitempty"`

	// Settled holds, by agent, a [Replaces] value that must not destroy the agent's data, because it was
	// copied from another bucket or was carried out before a restore. The hive's next process reads it.
	Settled map[string]uint64 `json:"settled,omitempty"`

	Process   string `json:"process,omitzero"`    // tells the process that reports from every other
	FromStore bool   `json:"from_store,omitzero"` // it follows the last declaration that it kept, since it sees none
	Problem   string `json:"problem,omitzero"`    // what is wrong with the hive as a whole, such as another process of its name

	Features []string `json:"features,omitempty"` // the config features that the hive supports
}

// Config features that older hives lack. A hive lists those it supports in [Report.Features].
const (
	FeatureCheckStrict  = "check.strict"
	FeatureCheckTimeout = "check.timeout"
	FeatureHiveAddress  = "hive-address" // service.address without a host, as in ":8080"
	FeatureScalars      = "scalars"      // numbers and booleans in command and env
	FeatureServiceDrain = "service.drain"
)

// ReportAgent is one agent in a report.
type ReportAgent struct {
	State State  `json:"state"` // what it does, "unknown" when the hive cannot tell
	Error string `json:"error"` // why it is not what is wanted; "" for none

	ConfigHash string `json:"config_hash,omitzero"` // [Config.Hash] of the config that it has, or is being brought to
	*Observed         // nil where there is no room, and from a hive of a release that does not look

	Warning string `json:"warning,omitzero"` // a probable mistake that does not put the agent out of sync
}

// Observed is what a hive knows of an agent by having looked.
type Observed struct {
	ObservedAt *time.Time `json:"observed_at" jsonschema:"nullable"` // null: nobody looks
	Restarts   int        `json:"restarts"`                          // since its last change
	Since      *time.Time `json:"since" jsonschema:"nullable"`       // it is in its present state; null: not known
}

// StateUnknown is said of an agent of which nobody has reported anything. It can not be declared.
const StateUnknown State = "unknown"

// Limits of reports.
const (
	ReportEvery = 10 * time.Second // a hive repeats its report that often
	ReportStale = 30 * time.Second // and is stale when none came for that long
)

// HiveStatus is the reply of declare.status: wanted beside reported.
type HiveStatus struct {
	Hive               string                 `json:"hive"`
	Revision           uint64                 `json:"revision"`
	WantedRevisionSeen *uint64                `json:"wanted_revision_seen" jsonschema:"nullable"` // null: never reported
	ReportedAt         *time.Time             `json:"reported_at" jsonschema:"nullable"`          // null: never reported
	AgeMS              *int64                 `json:"age_ms" jsonschema:"nullable"`               // since the report arrived; null: never reported
	Stale              bool                   `json:"stale"`
	InSync             bool                   `json:"in_sync"`
	FromStore          bool                   `json:"from_store,omitzero"` // the hive sees no declaration, and follows the last one that it kept
	Problem            string                 `json:"problem,omitzero"`    // of the hive as a whole
	Agents             map[string]AgentStatus `json:"agents"`
	Undeclared         []string               `json:"undeclared,omitzero"` // what runs there and is declared nowhere
	Features           []string               `json:"features,omitempty"`  // see [Report.Features]
}

// AgentStatus is one agent of a HiveStatus.
type AgentStatus struct {
	Wanted    State  `json:"wanted"`
	Reported  State  `json:"reported"` // "unknown" when nothing was reported
	InSync    bool   `json:"in_sync"`
	Error     string `json:"error"`
	*Observed        // nil only where there is no room

	Warning string `json:"warning,omitzero"` // see [ReportAgent.Warning]
}
