package wire

import "time"

// This file defines the messages that summarize and search the fleet.

// HiveQuery is the request body of declare.list and declare.fleet. The zero value requests the
// first page of all hives.
type HiveQuery struct {
	// Select restricts the result to the hives that have all of these labels.
	Select map[string]string `json:"select,omitempty"`
	// After is the Next field of the previous reply, or "" for the first page.
	After string `json:"after,omitempty" empty:"from the beginning"`
	// Limit is the maximum number of entries, up to [PageMax]. 0 means [PageDefault] for
	// declare.list, and [FleetPageDefault] for declare.fleet.
	Limit int `json:"limit,omitempty"`
}

// Sync states of a declared hive.
const (
	HiveInSync = "in_sync" // its report matches its declaration
	HiveOff    = "off"     // out of sync: its report differs from its declaration, or its stored data is unreadable
	HiveSilent = "silent"  // it has not reported for [ReportStale], or has never reported
)

// Values of [FleetNotice.Why]. A hive gets only the first one that applies.
const (
	NoticeRunningUndeclared = "running_undeclared" // the hive runs agents that are not declared
	NoticeCrashing          = "crashing"           // the hive is in sync, but an agent has reached [CrashLimit]
	NoticeDataAtRisk        = "data_at_risk"       // the hive is in sync, but an agent has an [Observed.Notice]
	NoticeWarning           = "warning"            // the hive is in sync, but an agent has a warning
	NoticeUndeclared        = "undeclared"         // the hive reports, but has no declaration and runs no agents
)

// Limits of a [Fleet] reply.
const (
	FleetPageDefault = 100 // default number of hives listed per page
	FleetAgentsMax   = 10  // maximum number of agent names listed per hive
	FleetErrorMax    = 200 // maximum length of [FleetLine.Error], in bytes
)

// Fleet is the reply to declare.fleet. On every page, the counts cover all selected hives.
type Fleet struct {
	Hives  int `json:"hives"` // number of declared hives: the sum of the next three fields
	InSync int `json:"in_sync"`
	Off    int `json:"off"`    // out of sync
	Silent int `json:"silent"` // not reporting; see [HiveSilent]
	// AgeMS is the time, in milliseconds, since the in-memory index from which Muster replied was
	// last known to be up to date.
	AgeMS int64 `json:"age_ms"`
	// Stale is true if that index may be out of date: AgeMS exceeds 3 s, or Muster cannot read the
	// KV buckets that hold the declarations and reports.
	Stale bool `json:"stale"`
	// Worst lists the out-of-sync hives and then the silent ones, each group with the oldest Since
	// first.
	Worst []FleetLine `json:"worst"`
	// Next is [HiveQuery.After] for the next page, or "" on the last page.
	Next string `json:"next"`

	// The next five fields count the hives that have each kind of notice. A declared hive with a
	// notice is also counted in InSync.
	RunningUndeclared int `json:"running_undeclared,omitzero"`
	Crashing          int `json:"crashing,omitzero"`
	DataAtRisk        int `json:"data_at_risk,omitzero"`
	Warnings          int `json:"warnings,omitzero"`
	Undeclared        int `json:"undeclared,omitzero"`
	// Notices is paginated together with Worst, as one list in which Worst comes first.
	Notices []FleetNotice `json:"notices,omitempty"`
}

// FleetNotice describes a hive that is neither out of sync nor silent, but may need an operator's
// attention.
type FleetNotice struct {
	Hive string `json:"hive"`
	// Why is one of the Notice constants.
	Why string `json:"notice" jsonschema:"enum=running_undeclared,enum=crashing,enum=data_at_risk,enum=warning,enum=undeclared"`
	// Agents lists the agents that the notice concerns.
	Agents []string `json:"agents"`
	// Warning describes the notice. If it differs between the agents, each part names its agent.
	Warning string `json:"warning"`
	// ByAgent says what is wrong with each of Agents.
	ByAgent map[string]string `json:"by_agent,omitempty"`
}

// FleetLine describes a hive that is out of sync or silent.
type FleetLine struct {
	Hive string `json:"hive"`
	// Why is [HiveOff] or [HiveSilent].
	Why string `json:"why" jsonschema:"enum=off,enum=silent"`
	// Agents lists the agents that are out of sync. It is empty for a silent hive.
	Agents []string `json:"agents"`
	// Since is when the hive went out of sync, or when a silent hive last reported. If the hive's
	// reports do not give that time, it is the time of the declaration.
	Since time.Time `json:"since"`
	// Error describes what is wrong, if that is known: a fault of the whole hive, or else the errors
	// of Agents. If those differ, each part names its agent.
	Error string `json:"error"`
	// Problem is the fault of the whole hive, if there is one; see [Report.Problem].
	Problem string `json:"problem,omitzero"`
	// ByAgent says what is wrong with each of Agents, and with agents that need attention although
	// they are in sync. It has at most [FleetAgentsMax] entries.
	ByAgent map[string]string `json:"by_agent,omitempty"`
	// Code is [CorruptRecord] if some of the hive's stored data is unreadable.
	Code Code `json:"error_code,omitempty"`
}

// HiveSearch is the request body of declare.search.
type HiveSearch struct {
	// Name restricts the result to the hives whose names contain this text, in any letter case.
	Name   string            `json:"name,omitempty" empty:"any name"`
	Select map[string]string `json:"select,omitempty"` // see [HiveQuery.Select]
	After  string            `json:"after,omitempty" empty:"from the beginning"`
	Limit  int               `json:"limit,omitempty"` // up to [PageMax]; 0 means [FleetPageDefault]
}

// HivesFound is the reply to declare.search: one page of the hives that have a declaration, labels or
// a report, by name.
type HivesFound struct {
	Hives []HiveFound `json:"hives"`
	Total int         `json:"total"` // the number of matching hives on all pages
	Stale bool        `json:"stale"` // see [Fleet.Stale]
	Next  string      `json:"next"`  // [HiveSearch.After] for the next page; "" on the last page
}

// HiveUndeclared is the [HiveFound.State] of a hive without a declaration.
const HiveUndeclared = "undeclared"

// HiveFound is one entry of [HivesFound].
type HiveFound struct {
	Hive   string            `json:"hive"`
	State  string            `json:"state" jsonschema:"enum=in_sync,enum=off,enum=silent,enum=undeclared"`
	Agents int               `json:"agents"` // the number of declared agents
	Labels map[string]string `json:"labels"`
	Error  string            `json:"error"` // why the hive needs attention, if that is known

	// Since is [FleetLine.Since] for a hive that is out of sync or silent. For a hive that has only
	// labels, it is when they were set.
	Since time.Time `json:"since,omitzero"`
	// LastReport is when NATS stored the hive's latest report. Every entry has this field or Since,
	// except those from older replicas, which also omit Version.
	LastReport time.Time `json:"last_report,omitzero"`
	Version    string    `json:"version,omitzero"` // the [Report.Version] of that report

	// LabelsUnreadable means that Labels is empty because the record cannot be decoded. Such a hive
	// might match any selector, so every search lists it.
	LabelsUnreadable bool `json:"labels_unreadable,omitzero"`
	Drained          bool `json:"drained,omitzero"` // see [Drain]
}
