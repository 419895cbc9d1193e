package custom

import (
	"time"

	"muster/wire"
)

// This file defines how a function's sends, fetches and results wait in its bucket.

const (
	// PendingPrefix starts a pending key, which holds one message. The name of a segment and a number follow.
	// A marker without a value replaces the message when its work has ended.
	PendingPrefix = "_work."
	// PendingKeys matches all pending keys.
	PendingKeys = PendingPrefix + "*.*"

	// LeaseKey holds the [Lease]. It exists only while there are pending keys, and for a moment longer.
	LeaseKey = "_lease.work"
	// LeaseTime is how long a lease lasts after it was stored.
	LeaseTime = 5 * time.Second
)

// PendingRevision is one revision of a pending key.
type PendingRevision struct {
	Key      string    `json:"key"`
	Revision uint64    `json:"revision"`
	Time     time.Time `json:"time"`
	Value    []byte    `json:"value,omitempty"`
	Marker   bool      `json:"marker,omitzero"`
}

// Lease names the replica that runs the pending keys.
type Lease struct {
	Holder  string             `json:"holder,omitzero"` // "" once it is released
	Waiting []wire.WaitingWork `json:"waiting,omitempty"`
	// CountedTo is the time up to which Waiting covers the writes. Heavy writes can outrun the holder's reads.
	CountedTo time.Time `json:"counted_to,omitzero"`
	// Load is what the pending keys count towards their share of the quota, in bytes.
	Load int64 `json:"load,omitzero"`
	// Running lists the revisions of the pending keys that earlier holders may be attempting until RunningUntil.
	Running      []uint64  `json:"running,omitempty"`
	RunningUntil time.Time `json:"running_until,omitzero"`
}
