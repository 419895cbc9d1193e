package watch

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/internal/reader"
	"muster/runtime/link"
)

// Consumer is an ordered, ephemeral push consumer of a stream that fails as soon as a message may
// have been missed. Fill in the fields and call [Consumer.Run].
//
// Began, Take and Idle are never called concurrently, but Look may overlap with the latter two.
// A callback that returns an error ends Run with that error. No callback is called after Run has
// returned. All callbacks except Take are optional.
type Consumer struct {
	Kind      string // prefix of the consumer's name
	Stream    string
	Filter    string // subject filter; empty for the whole stream
	Policy    jetstream.DeliverPolicy
	From      uint64        // start sequence, for DeliverByStartSequencePolicy
	Headers   bool          // deliver headers only
	Heartbeat time.Duration // interval of the consumer's idle heartbeats
	Silence   time.Duration // Run fails after this long without a message or heartbeat
	Pending   int           // limit of received but unprocessed bytes; 0 for the client's default
	Life      time.Duration // Run returns nil after this long plus up to 25 % jitter; 0 for never

	Began func(c *jetstream.ConsumerInfo) error           // called once, before the first message
	Take  func(m *nats.Msg, meta *nats.MsgMetadata) error // called for each message
	Idle  func(seq uint64) error                          // called for each heartbeat; every message up to seq was delivered
	Every time.Duration                                   // interval between calls of Look
	Look  func(now time.Time) error                       // periodic callback
}

// Run creates the consumer on the NATS connection l and delivers its messages. It returns nil when
// ctx is done or Life is over. A value received from stop also ends Run and is returned; stop may
// be nil.
func (h *Consumer) Run(ctx context.Context, l *link.Link, stop <-chan error) error {
	r := reader.Reader{
		Link: l, Name: h.Kind, Stream: h.Stream, Filter: h.Filter, Policy: h.Policy, StartSeq: h.From, HeadersOnly: h.Headers,
		Heartbeat: h.Heartbeat, IdleTimeout: h.Silence, MaxPendingBytes: h.Pending, Lifetime: h.Life,
		OnMessage: h.Take, OnHeartbeat: h.Idle, OnTick: h.Look, TickInterval: h.Every,
	}
	if h.Began != nil {
		r.OnStart = func(s reader.Start) error { return h.Began(s.Consumer) }
	}
	return r.Run(ctx, stop)
}
