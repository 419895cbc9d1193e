package wire

import "time"

// This file defines the requests that list and undo past changes to a declaration.

// HistoryQuery is the request body of declare.history. The zero value requests the newest changes
// to all agents.
type HistoryQuery struct {
	// Agent, if set, restricts the list to changes to this agent. The "empty" tag lets a request
	// give "" explicitly; its text describes what "" selects.
	Agent string `json:"agent,omitempty" empty:"of all agents"`
	// Before, if not 0, restricts the list to revisions below this one.
	Before uint64 `json:"before,omitzero"`
	// Limit is the maximum number of revisions, up to [HistoryMax]; 0 means [HistoryDefault]. A
	// page may be shorter so that it fits in one NATS message.
	Limit int `json:"limit,omitzero"`
}

// Default and maximum of [HistoryQuery.Limit].
const (
	HistoryDefault = 20
	HistoryMax     = 256
)

// History is the reply to declare.history: one page of changes to a hive's declaration, newest
// first.
type History struct {
	Hive     string        `json:"hive"`
	Changes  []HistoryLine `json:"changes"`
	Next     uint64        `json:"next"`     // [HistoryQuery.Before] for the next page; 0 on the last page
	Complete bool          `json:"complete"` // false if the bucket has discarded the hive's oldest revisions
}

// HistoryLine describes one revision by its difference from the preceding revision.
type HistoryLine struct {
	Revision uint64    `json:"revision"`
	Time     time.Time `json:"time"`
	// By is the author of the change: a NATS user's name or public key, a trigger's source, or a
	// rollout (see [HeaderCEAuthID]). It is "" if unknown.
	By string `json:"by"`
	// RequestIDs holds the ids of the requests that were combined into this revision, up to
	// [RequestIDsMax].
	RequestIDs []string `json:"request_ids"`
	// Cause identifies the trigger or rollout that made the change, if any; see [HeaderCECausationID].
	Cause string `json:"cause"`
	// Removed is true if this revision removed the whole declaration.
	Removed bool `json:"removed,omitzero"`
	// Agents holds the changed agents, by name.
	Agents map[string]AgentChange `json:"agents"`
	// Error, if set, is the reason why Agents is empty: [CorruptRecord] if this revision or the
	// preceding one is unreadable, or [TooLarge] if the difference does not fit in a NATS message.
	Error Code `json:"error_code,omitempty"`
}

// AgentChange holds an agent's desired state and config before and after a change.
type AgentChange struct {
	From *Agent `json:"from"` // nil if the agent was added
	To   *Agent `json:"to"`   // nil if the agent was removed
}

// Undo is the request body of declare.undo. Set either Revision or ToRevision.
//
// An undo is stored as a new revision. Because the state "destroyed" is final, an undo neither
// revives nor destroys an agent. An agent that the reverted change added is therefore set to
// [Offline] instead of being removed.
type Undo struct {
	// Revision reverts the changes that this one revision made. Later changes to other agents are
	// preserved. The request fails with [Overtaken] if an affected agent has changed again since.
	Revision uint64 `json:"revision,omitzero"`
	// Agents, if set together with Revision, limits the undo to these agents.
	Agents []string `json:"agents,omitzero"`
	// ToRevision reverts the whole hive to this revision, regardless of later changes.
	ToRevision uint64 `json:"to_revision,omitzero"`
	// IfRevision, if not nil, makes the request fail with [RevisionMismatch] unless the declaration
	// is currently at this revision. It is required with ToRevision.
	IfRevision *uint64 `json:"if_revision,omitempty"`
	// DryRun returns the result but stores nothing.
	DryRun bool `json:"dry_run,omitzero"`
	// Reply is "", or [ReplyBrief] to omit the agents from the reply.
	Reply string `json:"reply,omitempty" jsonschema:"enum=brief"`
}

// Undone is the reply to declare.undo. It embeds the resulting declaration.
type Undone struct {
	Declaration
	// Left lists the agents that were not reverted because they were destroyed after
	// [Undo.ToRevision].
	Left []string `json:"left,omitempty"`
}
