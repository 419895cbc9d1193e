package custom

import (
	"encoding/json"
	"time"

	"muster/wire"
)

// This file defines the requests that a custom function sends to the registry. The function's name
// is in their subjects, so permissions keep one function from impersonating another.

// Names of the registry's ops for custom functions.
const (
	OpReport = "report" // a [Report], answered with a [FunctionLevel]
	OpEvents = "events" // an [EventQuery], answered with an [EventPage]
	OpSend   = "send"   // a [Send], answered with the reply of its target
)

// ServiceSubject returns the subject on which a function requests one of the registry's private ops.
func ServiceSubject(op, function string) string { return wire.Subject(wire.Registry, op, function) }

// SendSubject returns the subject on which a function has the registry request an op of target.
func SendSubject(function, target, op string) string {
	return wire.Subject(wire.Registry, OpSend, function, target, op)
}

// HeaderFinal marks a [Send], and the request that the registry makes for it. The target then remembers a
// rejection as it does a success, so that a delayed copy is not applied after the sender has moved on.
const HeaderFinal = "Muster-Final"

// Send is a send whose reply the function awaits.
type Send struct {
	ID      string   `json:"id"`   // the request id
	Keys    []string `json:"keys"` // as tokens
	Body    []byte   `json:"body"`
	Hops    int      `json:"hops,omitzero"`
	Expires string   `json:"expires"` // see [wire.HeaderExpires]
}

// ReportSubject returns the subject of a function's reports.
func ReportSubject(function string) string { return wire.Subject(wire.Registry, OpReport, function) }

// EventsSubject returns the subject on which a function reads the events of one kind.
func EventsSubject(function, kind string) string {
	return wire.Subject(wire.Registry, OpEvents, function, kind)
}

const (
	// ReportInterval is the time between the reports of a replica.
	ReportInterval = 3 * time.Second
	// ReportLifetime is how long a report counts as evidence that its replica is running.
	ReportLifetime = 10 * time.Second
)

// Limits of a [Report].
const (
	MaxProblems = 8
	MaxText     = 512 // bytes in one string
)

// HostedReplica is the [Report.Replica] of a replica that a node hosts. The registry asks the nodes about
// those, and so stores no report of theirs.
const HostedReplica = "hosted"

// Report is the heartbeat of one replica.
type Report struct {
	Replica  string   `json:"replica"` // see [ReplicaID]
	Version  string   `json:"version"`
	Problems []string `json:"problems,omitempty"`
	// New means that the replica has not seen the function's bucket yet. Only then does the registry
	// create a missing bucket, because an empty replacement would hide a loss of data.
	New bool `json:"new,omitzero"`
	// Unready asks the registry to create the function's other streams and consumers if they are missing.
	Unready bool `json:"unready,omitzero"`
	Stopped bool `json:"stopped,omitzero"` // the replica does not serve requests, yet or any more
}

// Cursor is a reader's position in the events of one kind.
type Cursor struct {
	Created  time.Time `json:"created"`  // identifies the stream that Seq refers to
	Seq      uint64    `json:"seq"`      // events up to this sequence have been read
	Stored   time.Time `json:"stored"`   // when the stream stored the last of them
	Revision uint64    `json:"revision"` // the last of them, as a revision of its bucket
	Time     time.Time `json:"time"`     // the reader has seen the events that were stored before this time
	// Refilling means that the stream was recreated or restored, and is being read from its start.
	// Events up to Revision are then skipped.
	Refilling bool `json:"refilling,omitzero"`
	// Rewound means that the stream lost its latest events and may reuse their sequences, and is being
	// read from its start. Events up to Stored are then skipped.
	Rewound bool `json:"rewound,omitzero"`
}

// EventQuery requests the events that follow a cursor.
type EventQuery struct {
	After *Cursor `json:"after,omitempty"` // nil requests no events, and a cursor at the end
	// Limit, if not 0, is the most events to return. Only registries that know pending keys accept it.
	Limit int `json:"limit,omitzero"`
	// TimersAfter requests a [TimerPage] of the sender's own timers after this revision, instead of
	// events. It is not an op of its own, because released users and accounts could not send that.
	TimersAfter *uint64 `json:"timers_after,omitempty"`
	// PendingAfter is like TimersAfter, for its pending keys.
	PendingAfter *uint64 `json:"pending_after,omitempty"`
	// Level requests the sender's [FunctionLevel] instead of events. It is no op for the same reason.
	Level bool `json:"level,omitzero"`
}

// EventPage holds consecutive events.
type EventPage struct {
	Events []Event `json:"events"`
	Cursor Cursor  `json:"cursor"`
	More   bool    `json:"more"` // further events may be waiting
	// Gap means that the stream discarded events before the reader had seen them.
	Gap bool `json:"gap"`
	// Timers is the only field that is set in the reply to [EventQuery.TimersAfter].
	Timers TimerPage `json:"timers,omitzero"`
	// Pending is the reply to [EventQuery.PendingAfter]. Like Timers, it never shows that there are no more.
	Pending []PendingRevision `json:"pending,omitempty"`
	// FunctionLevel is likewise the reply to [EventQuery.Level].
	FunctionLevel
}

// Event is one change of a record.
type Event struct {
	ID   string `json:"id"`
	Key  string `json:"key"`
	Hops int    `json:"hops,omitzero"`
	// Trace is the W3C traceparent of the change.
	Trace string `json:"trace,omitzero"`
	Transition
	Error string `json:"error,omitzero"` // why Transition is empty
}

// Transition holds a record before and after a change. Each is empty if the record did not exist.
type Transition struct {
	Before json.RawMessage `json:"before,omitempty"`
	After  json.RawMessage `json:"after,omitempty"`
}
