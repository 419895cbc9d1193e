// Package backup copies Muster's streams and users to one file, and restores them into an empty
// cluster. Start with [Write], [Open] and [File.Restore].
//
// A backup is gzip-compressed JSON, with one record per line: a header, the users, each stream with
// its messages, and an end record. Messages keep their sequence numbers and times, so revisions
// and history are the same after a restore.
//
// The package reads messages instead of using JetStream's snapshots. Their format differs between
// nats-server releases, and a snapshot omits a key whose whole history is overwritten while it runs.
package backup

import (
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/server/pki"
	"muster/internal/server/users"
)

// formatVersion changes if an older release could not restore the file.
const formatVersion = 1

// record is one line of a backup. Exactly one field is set.
type record struct {
	Header  *Header                 `json:"muster_backup,omitempty"`
	User    *users.User             `json:"user,omitempty"`
	Stream  *jetstream.StreamConfig `json:"stream,omitempty"`   // begins a stream
	Message *message                `json:"message,omitempty"`  // belongs to the latest stream
	LastSeq *uint64                 `json:"last_seq,omitempty"` // ends a stream; its last message may be deleted
	End     bool                    `json:"end,omitzero"`
}

// Header describes a backup.
type Header struct {
	Version int       `json:"version"`
	ID      string    `json:"id"`
	Time    time.Time `json:"time"`
	Pin     pki.Pin   `json:"pin,omitzero"` // of the cluster; "" if it was not run by muster server
}

// message is a stored message. Its fields are those of a JetStream "get message" reply.
type message struct {
	Subject string    `json:"subject"`
	Seq     uint64    `json:"seq"`
	Header  []byte    `json:"hdrs,omitempty"` // in NATS wire format
	Data    []byte    `json:"data,omitempty"`
	Time    time.Time `json:"time"`
}

// Summary counts the contents of a backup.
type Summary struct{ Streams, Messages, Users int }
