package server

import (
	"github.com/nats-io/nats.go"

	"muster/wire"
)

// StatusOf returns the Status header of a control message from the server, such as an idle
// heartbeat, and "" for a message from a stream. It distinguishes them by subject, because a
// publisher can set any header: control messages are addressed to the subscription's inbox, while
// stream messages keep their original subject.
func StatusOf(m *nats.Msg) string {
	if m.Sub == nil || m.Subject != m.Sub.Subject {
		return ""
	}
	return m.Header.Get("Status")
}

// Revision converts a message from a consumer on a key-value bucket's stream, with its metadata d,
// into a revision of a key.
func Revision(bucket string, m *nats.Msg, d *nats.MsgMetadata) wire.Revision {
	r := wire.Revision{
		Key: wire.SubjectKey(bucket, m.Subject), Revision: d.Sequence.Stream,
		Value: m.Data, Header: m.Header, Time: d.Timestamp,
	}
	r.Marker, r.Purge = wire.MarkerOf(m.Header) // whether m deletes the key, and whether it also erases the key's history
	return r
}
