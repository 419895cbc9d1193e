package wire

import "time"

// WaitingWork describes the unfinished work of a custom function that is of one kind and has one destination.
type WaitingWork struct {
	Kind  string    `json:"kind"`         // such as [WaitingFetches]
	To    string    `json:"to,omitempty"` // a function or an origin; "" for the function's own records
	Count uint64    `json:"count"`
	Bytes int64     `json:"bytes,omitzero"`
	Since time.Time `json:"since,omitzero"` // when the oldest began to wait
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
)
