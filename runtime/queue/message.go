package queue

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/link"
	"muster/runtime/pulse"
)

const (
	// AckWait is the time without an ack after which the server redelivers a message.
	AckWait = 10 * time.Second

	// HeartbeatInterval is the interval between heartbeats (in-progress acks) for a message that is being
	// processed.
	HeartbeatInterval = 3 * time.Second

	// ownershipTimeout is how long after its last heartbeat a message is certain not to be
	// redelivered, given the default AckWait.
	ownershipTimeout = 9 * time.Second
)

// Source provides the cached state of the stream that messages come from.
type Source interface {
	Usable() error   // returns nil if the stream is usable, otherwise the reason
	Made() time.Time // returns the stream's last known creation time
	Look()           // requests an immediate refresh of the cached state
}

// Message is one delivery of a JetStream message to this replica.
//
// The server identifies a message only by its sequence number, so a late ack could apply to a later
// delivery, or to a different message in a recreated stream. Message therefore suppresses acks if
// the message may have been redelivered to another replica, or if the stream was recreated after
// the message was stored. A lost or suppressed ack is safe: it causes at most a redelivery.
type Message struct {
	Subject string
	Header  nats.Header
	Data    []byte
	Seq     uint64       // stream sequence number
	Stored  time.Time    // when the stream stored the message, by the server's clock
	Count   int          // number of deliveries, including this one
	Sent    time.Time    // when the message was received; after a stall, the earliest time at which it may have been sent
	Link    uint64       // number of NATS connects and disconnects before the message was received
	Sign    atomic.Int64 // time of the last heartbeat, initially Sent, on the [pulse.Uptime] clock

	acker         acker
	source        Source
	log           *slog.Logger
	streamCreated time.Time // source.Made() when the message was received
}

// acker is the part of [*nats.Msg] that sends acks. Tests replace it.
type acker interface {
	Ack(opts ...nats.AckOpt) error
	Nak(opts ...nats.AckOpt) error
	NakWithDelay(delay time.Duration, opts ...nats.AckOpt) error
	Term(opts ...nats.AckOpt) error
	InProgress(opts ...nats.AckOpt) error
}

// newMessage wraps a message that was just received.
func newMessage(l *link.Link, source Source, m *nats.Msg, meta *nats.MsgMetadata) *Message {
	msg := &Message{
		Subject: m.Subject, Header: m.Header, Data: m.Data,
		Seq: meta.Sequence.Stream, Stored: meta.Timestamp, Count: int(meta.NumDelivered), //nolint:gosec // the count cannot overflow
	}
	return msg.bind(l, source, m)
}

// bind records when and from where m was received, and returns m. After a stall, the message may
// have waited unread.
func (m *Message) bind(l *link.Link, source Source, a acker) *Message {
	now := time.Now()
	m.Sent, m.Link = l.Pulse.Sent(now), l.Changes.Load()
	m.acker, m.source, m.log, m.streamCreated = a, source, l.Log, source.Made()
	m.Sign.Store(int64(pulse.Uptime(now) - now.Sub(m.Sent)))
	return m
}

// Size returns the approximate memory use of the message in bytes.
func (m *Message) Size() int {
	return (&nats.Msg{Subject: m.Subject, Header: m.Header, Data: m.Data}).Size()
}

// Owned reports whether this replica is certain to still own the message, which means that the last
// heartbeat is too recent for the server to have redelivered it.
func (m *Message) Owned() bool {
	return pulse.Uptime(time.Now())-time.Duration(m.Sign.Load()) < ownershipTimeout
}

// Heartbeat sends a heartbeat, which postpones redelivery. It returns false, and sends nothing, if this
// replica may no longer own the message.
func (m *Message) Heartbeat() bool {
	if !m.Owned() {
		return false
	}
	m.Sign.Store(int64(pulse.Uptime(time.Now())))
	m.sendAck(m.acker.InProgress)
	return true
}

// Ack acknowledges the message as processed.
func (m *Message) Ack() { m.sendAck(m.acker.Ack) }

// Term removes the message from the queue although processing failed.
func (m *Message) Term() { m.sendAck(m.acker.Term) }

// Nak returns the message to the queue, for redelivery to any replica after the given delay.
func (m *Message) Nak(after time.Duration) {
	if after == 0 {
		m.sendAck(m.acker.Nak)
		return
	}
	m.sendAck(func(...nats.AckOpt) error { return m.acker.NakWithDelay(after) })
}

// sendAck calls ack unless the ack would be stale.
func (m *Message) sendAck(ack func(...nats.AckOpt) error) {
	if !m.Owned() || fromDeletedStream(m.Stored, m.streamCreated, m.source.Made()) {
		return
	}
	if err := ack(); err != nil {
		m.log.Debug("ack not sent", "subject", m.Subject, "sequence", m.Seq, "cause", err)
	}
}

// fromDeletedStream reports whether a message belongs to an earlier stream of the same name. That
// is the case if the stream's known creation time has changed since the message was received, and
// the message was stored before the current stream was created. The first condition alone would
// match the first messages of a recreated stream, which arrive before this process learns the new
// creation time. The second alone would be wrong if the clocks of the servers differ.
func fromDeletedStream(stored, createdAtReceipt, createdNow time.Time) bool {
	return !createdAtReceipt.Equal(createdNow) && stored.Before(createdNow)
}
