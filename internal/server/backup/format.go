// Package backup copies Muster's streams and users to one file, and restores them into an empty
// cluster. Start with [Write], [Open] and [File.Restore].
//
// A backup is gzip-compressed JSON, with one record per line: a header, the users, each stream with
// its messages, the audit, and an end record. That holds a MAC of the SHA-256 of all earlier lines, if
// the cluster has a secret. Messages keep their sequence numbers and times, so revisions
// and history are the same after a restore.
//
// The package reads messages instead of using JetStream's snapshots. Their format differs between
// nats-server releases, and a snapshot omits a key whose whole history is overwritten while it runs.
package backup

import (
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/release"
	"muster/internal/server/audit"
	"muster/internal/server/pki"
	"muster/internal/server/users"
)

// The format changes if an older release could not restore the file. A backup keeps the first one until
// the cluster seals its secrets, so that a backup from the middle of an upgrade suits both releases.
// If sealing begins during the backup, a second header follows the streams. An older release rejects that.
//
// Above [release.Ungated], the format is the cluster's level, and includes all of formatSealed.
const (
	formatClear  = 1
	formatSealed = 2 // adds sealed values and the audit
)

// formatOf returns the oldest format for a cluster's backup.
func formatOf(level int, isSealed bool) int {
	switch {
	case level > release.Ungated:
		return level
	case isSealed:
		return formatSealed
	}
	return formatClear
}

// checkFormat returns an error unless this release can restore a format.
func checkFormat(format int) error {
	isLevel := format > release.Ungated && format <= release.Current
	if format == formatClear || format == formatSealed || isLevel {
		return nil
	}
	return fmt.Errorf("the backup has format %d, and this release reads only formats up to %d; use a newer muster", format, release.Current)
}

// record is one line of a backup. It has one of the fields up to End.
type record struct {
	Header  *Header                 `json:"muster_backup,omitempty"`
	User    *users.User             `json:"user,omitempty"`
	Stream  *jetstream.StreamConfig `json:"stream,omitempty"`   // begins a stream
	Message *message                `json:"message,omitempty"`  // belongs to the latest stream
	LastSeq *uint64                 `json:"last_seq,omitempty"` // ends a stream; its last message may be deleted
	Audit   *audit.Stored           `json:"audit,omitempty"`
	End     bool                    `json:"end,omitzero"`
	MAC     []byte                  `json:"mac,omitempty"` // beside End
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
type Summary struct {
	Streams, Messages, Users int
	Authenticated            bool
}
