package wire

import "time"

// WaitingWork describes the unfinished work of a custom function that is of one kind and has one destination.
type WaitingWork struct {
	Kind  string    `json:"kind"`         // such as [WaitingFetches]
	To    string    `json:"to,omitempty"` // a function or an origin; "" for the function's own records
	Count uint64    `json:"count"`
	Bytes int64     `json:"bytes,omitzero"`
	Since time.Time `json:"since,omitzero"` // when the oldest began to wait
	Moved time.Time `json:"moved,omitzero"` // when some of it last finished, if that is known
	// Stalled means that it has waited for two minutes, in which none of it has finished.
	Stalled bool `json:"stalled,omitzero"`
	// Cause is the latest failure of this work. It is "" if the work only waits for its turn or for a reply.
	Cause string `json:"cause,omitempty"`
}

// Kinds of [WaitingWork].
const (
	WaitingSends       = "sends"
	WaitingRequests    = "requests" // sends to another function that are ordered or have a result
	WaitingFetches     = "fetches"
	WaitingResults     = "results"
	WaitingEffects     = "effects"
	WaitingDeadLetters = "dead_letters" // they are not in their stream yet

	WaitingTriggers = "triggers" // including the sends of other functions
	WaitingJobs     = "jobs"     // effects and replays in the stream of triggers
	WaitingMessages = "messages" // on the function's subjects
	WaitingOutbox   = "outbox"   // entries with one or more messages that are to become triggers
	WaitingTimers   = "timers"   // only overdue ones
)
