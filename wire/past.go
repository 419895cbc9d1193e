package wire

import "time"

// HistoryQuery is the body of declare.history.
type HistoryQuery struct {
	Agent  string `json:"agent,omitempty" empty:"of all agents"` // only changes of this one
	Before uint64 `json:"before,omitzero"`                       // only revisions before this one; 0: from the last on
	Limit  int    `json:"limit,omitzero"`                        // 1 to 256, default 20; a page may be shorter to fit a message
}

// Limits of a page of history.
const (
	HistoryDefault = 20
	HistoryMax     = 256
)

// History is the reply of declare.history: what became of a hive's declaration, newest first.
type History struct {
	Hive     string        `json:"hive"`
	Changes  []HistoryLine `json:"changes"`
	Next     uint64        `json:"next"`     // the next page's "before"; 0 on the last
	Complete bool          `json:"complete"` // false: there was more, which is no longer stored
}

// HistoryLine is one revision, beside the one before it.
type HistoryLine struct {
	Revision   uint64                 `json:"revision"`
	Time       time.Time              `json:"time"`
	By         string                 `json:"by"`          // a user's name or key, or [ByTrigger] and a source; "" when nobody says
	RequestIDs []string               `json:"request_ids"` // of up to [RequestIDsMax] requests that were written together
	Cause      string                 `json:"cause"`       // the CloudEvents id of the trigger
	Removed    bool                   `json:"removed,omitzero"`
	Agents     map[string]AgentChange `json:"agents"`
	Error      Code                   `json:"error_code,omitempty"` // then agents are not told: CorruptRecord, or TooLarge for a message
}

// AgentChange is what an agent was and became.
type AgentChange struct {
	From *Agent `json:"from"` // nil: it is new
	To   *Agent `json:"to"`   // nil: it is gone
}

// Undo is the body of declare.undo. It has either a revision to take back, or one to go back to.
type Undo struct {
	Revision   uint64   `json:"revision,omitzero"`     // take back what this revision changed; newer changes stay
	Agents     []string `json:"agents,omitzero"`       // with revision: of these agents only
	ToRevision uint64   `json:"to_revision,omitzero"`  // bring the whole hive to what it was then
	IfRevision *uint64  `json:"if_revision,omitempty"` // only if the hive is at this revision; required with to_revision
	DryRun     bool     `json:"dry_run,omitzero"`
	Reply      string   `json:"reply,omitempty" jsonschema:"enum=brief"`
}

// Undone is the reply of declare.undo.
type Undone struct {
	Declaration
	Left []string `json:"left,omitempty"` // with to_revision: destroyed since, and left as they are
}

// RemoveHive is the body of declare.remove.
type RemoveHive struct {
	Confirm string `json:"confirm"`        // the hive's name once more
	Force   bool   `json:"force,omitzero"` // also with agents that are not destroyed: they go on running
}

// HiveRemoved is the reply of declare.remove.
type HiveRemoved struct {
	Hive     string `json:"hive"`
	Revision uint64 `json:"revision"` // of the removal, for declare.undo
	Changed  bool   `json:"changed"`

	// Unconfirmed lists up to 100 destroyed agents that may still run, because the hive never confirmed
	// their destruction. It is nil for none; the pointer keeps HiveRemoved comparable.
	Unconfirmed *[]string `json:"unconfirmed,omitzero"`
	Warning     string    `json:"warning,omitzero"` // what to do about them
}

// HeaderCEUnconfirmed is on the removal of a hive: [HiveRemoved.Unconfirmed], separated by commas.
const HeaderCEUnconfirmed = "ce-unconfirmed"

// HeaderCELabels is on the removal of a hive: the revision of the labels that it had then.
const HeaderCELabels = "ce-labels"

// Removal tells whether a function has removed the record: a marker with the headers of an event. One put by hand has none.
func (r Revision) Removal() bool { return r.Marker && !r.Purge && r.First(HeaderCEType) != "" }
