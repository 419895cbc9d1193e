package server

import (
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// Tip describes the end of a JetStream stream, as reported by the stream's leader.
type Tip struct {
	Created time.Time // when the stream was created
	Last    uint64    // sequence number of the last message
	Stored  time.Time // when the last message was stored, by the server's clock
	Asked   time.Time // when the stream info was requested, by the local clock
	Alone   bool      // the stream is not replicated, so no other server can have newer messages
}

// TipOf extracts the tip from stream info that was requested at the given time.
func TipOf(info *jetstream.StreamInfo, requested time.Time) Tip {
	return Tip{
		Created: info.Created, Last: info.State.LastSeq, Stored: info.State.LastTime, Asked: requested,
		Alone: info.Cluster == nil || len(info.Cluster.Replicas) == 0,
	}
}

// Continues reports whether t can be a later state of the same stream as the parameter earlier. It
// is true if earlier is the zero Tip. If it is false, the stream was recreated, or lost its latest
// messages in a crash or restore. Code that caches data from the stream must then discard the
// cache, which may hold messages that the stream no longer has.
func (t Tip) Continues(earlier Tip) bool {
	return earlier.Created.IsZero() || t.Created.Equal(earlier.Created) &&
		(t.Last > earlier.Last || t.Last == earlier.Last && t.Stored.Equal(earlier.Stored))
}
