package wire

import "time"

// This file defines a hive's report, and its comparison with the hive's declaration.

// Report is the actual state of a hive's agents. The hive writes it to its key in [BucketReported]
// on every change, and at least once per [ReportEvery].
type Report struct {
	// WantedRevision is the revision of the declaration that the hive is applying, or 0 if the hive
	// has not received any.
	WantedRevision uint64                 `json:"wanted_revision"`
	ReportedAt     time.Time              `json:"reported_at"` // by the hive's clock
	Agents         map[string]ReportAgent `json:"agents"`      // by agent name

	// Before and Settled let a restarted hive handle [Replaces], a field of a declared agent. The
	// field's value is a revision, and orders the hive to destroy any agent of the same name that
	// dates from that revision or earlier.
	//
	// Before maps the name of an agent that may still exist on the hive to the last revision that
	// the hive applied to that agent. An agent is omitted if it is listed in Agents and that
	// revision is WantedRevision.
	Before map[string]uint64 `json:"before,omitempty"`

	// Settled maps an agent's name to a [Replaces] value that must not destroy the agent, although
	// it is not below the agent's revision. That happens if the declaration was copied from a
	// bucket with other revision numbers, or if a restore from a backup lowered the revision
	// numbers after the hive had already acted on the value.
	Settled map[string]uint64 `json:"settled,omitempty"`

	// Process uniquely identifies the `muster hive` process that wrote the report.
	Process string `json:"process,omitzero"`
	// FromStore is true if the hive cannot get its declaration from NATS and is applying the copy
	// that it cached on disk.
	FromStore bool `json:"from_store,omitzero"`
	// Problem describes a fault of the whole hive, such as a second process that uses its name.
	Problem string `json:"problem,omitzero"`

	// Features lists the Feature constants that the hive supports.
	Features []string `json:"features,omitempty"`
	// Version is the version of the Muster program that wrote the report. Older hives omit it.
	Version string `json:"version,omitzero"`
	// Sled is the sled in whose process the hive runs, if any. Only that sled gets the hive labelled.
	// Hives that omit Version omit it too.
	Sled Baseboard `json:"sled,omitzero"`
}

// Features of an agent's config that older hives do not support. A hive lists those that it
// supports in [Report.Features].
const (
	FeatureCheckStrict  = "check.strict"  // the health check option "strict"
	FeatureCheckTimeout = "check.timeout" // the health check option "timeout"
	FeatureCheckTCP     = "check.tcp"     // the health check "tcp"
	FeatureDirectories  = "directories"   // directories in "files"
	FeatureTemplates    = "templates"     // templates in "files"
	FeatureServiceEnv   = "env.service"   // services' addresses in "env"
	FeatureRuns         = "runs"          // the hive answers a [RunRequest], and knows the configs of scheduled apps
	FeatureFiles        = "files"         // the field "files"
	FeatureSecrets      = "secrets"       // secrets in "env" and "files"
	FeatureHiveAddress  = "hive-address"  // service.address without a host, as in ":8080"
	FeatureScalars      = "scalars"       // numbers and booleans in "command" and "env"
	FeatureServiceDrain = "service.drain" // the delay between deregistering an agent and stopping it
	FeatureStop         = "stop"          // the field "stop"
	FeatureRunner       = "runner"        // the hive has --run, so it also fetches files and secrets
)

// ReportAgent is the actual state of one agent in a [Report].
type ReportAgent struct {
	State State  `json:"state"` // [StateUnknown] if the hive cannot determine it
	Error string `json:"error"` // why the agent is not in its desired state, or ""

	// ConfigHash is the [Config.Hash] of the config that the agent has, or that the hive is
	// applying to it.
	ConfigHash string `json:"config_hash,omitzero"`
	// Observed is nil if it was dropped to keep the report within the size limit, or if the hive
	// runs an older release without health checks.
	*Observed

	// Warning describes a probable mistake, such as an unknown config field, that does not put the
	// agent out of sync.
	Warning string `json:"warning,omitzero"`
	// Starting is true while the agent has yet to reach its state with its current config.
	Starting bool `json:"starting,omitzero"`
	// Held is true if the hive does not apply the agent's entry in a restored declaration; see [Restored].
	Held bool `json:"held,omitzero"`
}

// Observed holds the results of a hive's monitoring of one agent.
type Observed struct {
	// ObservedAt is the time of the health check that confirmed the agent's state or, if the state
	// is unknown, of the latest check. It is nil if there has been no such check.
	ObservedAt *time.Time `json:"observed_at" jsonschema:"nullable"`
	// Restarts counts how often the hive has had to restore the agent's desired state since the
	// agent was last changed.
	Restarts int `json:"restarts"`
	// Since is when the agent entered its reported state, or nil if that is unknown.
	Since *time.Time `json:"since" jsonschema:"nullable"`

	// Crashes counts the unplanned exits, and the restarts for failed health checks, within the last
	// [CrashWindow]. A new config starts the count again.
	Crashes int `json:"crashes,omitzero"`
	// LastExit describes the latest of them, with its time, however long ago it was.
	LastExit string `json:"last_exit,omitzero"`
	// Notice describes an event that may have cost the agent data, such as a forced kill or a
	// directory that was found empty. It does not put the agent out of sync.
	Notice string `json:"notice,omitzero"`
	// GoneAddress describes an address that the agent got at its start, and that its service no longer
	// lists. It does not put the agent out of sync.
	GoneAddress string `json:"gone_address,omitzero"`
}

// An agent that crashes CrashLimit times within CrashWindow needs attention, even while it is in sync.
const (
	CrashLimit  = 3
	CrashWindow = 10 * time.Minute
)

// StateUnknown is the reported state of an agent whose hive has not reported it or cannot determine
// its state, for example while a change is in progress. It cannot be declared.
const StateUnknown State = "unknown"

// Timing of reports.
const (
	ReportEvery = 10 * time.Second // maximum interval between a hive's reports
	ReportStale = 30 * time.Second // age at which a report is stale
)

// HiveStatus is the reply to muster.declare.status.<hive>. It compares a hive's declaration with
// its latest report.
type HiveStatus struct {
	Hive string `json:"hive"`
	// Revision is the current revision of the declaration.
	Revision uint64 `json:"revision"`
	// WantedRevisionSeen is [Report.WantedRevision]. It and the next two fields are nil if the hive
	// has never reported.
	WantedRevisionSeen *uint64 `json:"wanted_revision_seen" jsonschema:"nullable"`
	// ReportedAt is the time of the report, by the hive's clock.
	ReportedAt *time.Time `json:"reported_at" jsonschema:"nullable"`
	// AgeMS is the time since the report arrived, in milliseconds.
	AgeMS *int64 `json:"age_ms" jsonschema:"nullable"`
	// Stale is true if the hive has not reported for [ReportStale].
	Stale bool `json:"stale"`
	// InSync is true if the report is not stale, has no Problem and is for the current revision,
	// and every agent is in sync; see [AgentStatus.InSync].
	InSync     bool                   `json:"in_sync"`
	FromStore  bool                   `json:"from_store,omitzero"` // see [Report.FromStore]
	Problem    string                 `json:"problem,omitzero"`    // see [Report.Problem]
	Agents     map[string]AgentStatus `json:"agents"`              // by agent name
	Undeclared []string               `json:"undeclared,omitzero"` // agents that run but are not declared
	Features   []string               `json:"features,omitempty"`  // see [Report.Features]
	// NeedsAttention lists the agents that have reached [CrashLimit] or have an [Observed.Notice].
	NeedsAttention []string `json:"needs_attention,omitzero"`
}

// AgentStatus compares the desired and reported state of one agent.
type AgentStatus struct {
	Wanted State `json:"wanted"` // the desired state
	// [StateUnknown] if the report lacks the agent or describes an earlier agent of that name
	Reported State `json:"reported"`
	// InSync is true if the report is not stale, has no Problem, and shows the agent's declared
	// state and config without an error. The config of a destroyed agent is not compared.
	InSync    bool   `json:"in_sync"`
	Error     string `json:"error"` // why the agent is not in its desired state, or ""
	*Observed        // nil only if dropped to keep the reply within the size limit

	Warning string `json:"warning,omitzero"` // see [ReportAgent.Warning]
}
