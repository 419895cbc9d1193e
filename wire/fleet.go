package wire

import "time"

// HiveQuery is the body of declare.list and declare.fleet.
type HiveQuery struct {
	Select map[string]string `json:"select,omitempty"`                           // only hives that have all of these labels
	After  string            `json:"after,omitempty" empty:"from the beginning"` // what "next" was
	Limit  int               `json:"limit,omitempty"`                            // 1 to 1000; default 1000 of list, 100 of fleet
}

// How a declared hive is.
const (
	HiveInSync = "in_sync"
	HiveOff    = "off"    // it reports, and something is not as declared or cannot be told
	HiveSilent = "silent" // no report for [ReportStale], or never one
)

// Why a hive that is in sync, or has no declaration, is listed in [Fleet.Notices].
const (
	NoticeRunningUndeclared = "running_undeclared" // it runs agents that are not declared
	NoticeWarning           = "warning"            // it is in sync, and an agent has a warning
	NoticeUndeclared        = "undeclared"         // it reports, has no declaration and runs nothing
)

// Limits of declare.fleet.
const (
	FleetPageDefault = 100
	FleetAgentsMax   = 10
	FleetErrorMax    = 200 // bytes
)

// Fleet is the reply of declare.fleet. The counts are of all selected hives, on every page.
type Fleet struct {
	Hives  int         `json:"hives"`
	InSync int         `json:"in_sync"`
	Off    int         `json:"off"`
	Silent int         `json:"silent"`
	AgeMS  int64       `json:"age_ms"` // it was so that long ago
	Stale  bool        `json:"stale"`  // the replica cannot see whether it still is
	Worst  []FleetLine `json:"worst"`  // those that are off, then the silent ones, each the longest first
	Next   string      `json:"next"`   // the next page's "after"; "" on the last

	// Hives with a notice, by kind. Those that are declared also count as InSync.
	RunningUndeclared int           `json:"running_undeclared,omitzero"`
	Warnings          int           `json:"warnings,omitzero"`
	Undeclared        int           `json:"undeclared,omitzero"`
	Notices           []FleetNotice `json:"notices,omitempty"` // they follow Worst, and share its pages
}

// FleetNotice is a hive that is neither off nor silent, but that an operator should know about.
type FleetNotice struct {
	Hive    string   `json:"hive"`
	Why     string   `json:"notice" jsonschema:"enum=running_undeclared,enum=warning,enum=undeclared"`
	Agents  []string `json:"agents"`  // that are undeclared, or have a warning
	Warning string   `json:"warning"` // of several agents with a warning, the first one's
}

// FleetLine is a hive that is not in sync.
type FleetLine struct {
	Hive   string    `json:"hive"`
	Why    string    `json:"why" jsonschema:"enum=off,enum=silent"`
	Agents []string  `json:"agents"` // that are off; none of a silent hive
	Since  time.Time `json:"since"`
	Error  string    `json:"error"`
	Code   Code      `json:"error_code,omitempty"` // CorruptRecord: a record of the hive cannot be read
}
