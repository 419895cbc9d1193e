// Package reader reads a JetStream stream in order through an ephemeral consumer. Every watch of a
// KV bucket in Muster is built on it. Fill in a [Reader] and call one of its methods:
//
//   - [Reader.Run] delivers messages from one push consumer until a message may have been missed.
//   - [Reader.Loop] repeats Run with a new consumer each time.
//   - [Reader.CatchUp] pulls the stored messages in batches and returns at the end of the stream.
//
// A consumer can stop delivering without an error: for about 20 s after a server restart, and
// permanently when its stream is recreated. A Reader therefore checks the delivery sequence for
// gaps, expects heartbeats, and can replace even a healthy consumer periodically.
package reader

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"muster/runtime/link"
	"muster/runtime/server"
)

// Reader describes what to read and how to handle it. A run is the reading of one consumer.
// OnStart, OnMessage and OnHeartbeat are never called concurrently, but OnTick may overlap with the
// latter two. A callback that returns an error ends the run with that error. No callback is called
// after the run has ended.
type Reader struct {
	Link        *link.Link // the NATS connection
	Name        string     // prefix of the consumer's name
	Stream      string
	Filter      string // subject filter; empty for the whole stream
	Policy      jetstream.DeliverPolicy
	StartSeq    uint64 // for DeliverByStartSequencePolicy
	HeadersOnly bool

	// Optional means that the NATS user may lack permission to create the consumer. The read then
	// fails immediately with [ErrNotPermitted], instead of timing out and logging a permission
	// violation.
	Optional bool

	// OnMessage receives each message, in stream order.
	OnMessage func(*nats.Msg, *nats.MsgMetadata) error

	// The remaining fields apply only to Run and Loop.

	Heartbeat       time.Duration // interval of the consumer's idle heartbeats
	IdleTimeout     time.Duration // the run fails after this long without a message or heartbeat
	MaxPendingBytes int           // limit of received but unprocessed data; 0 for the client's default
	Lifetime        time.Duration // a run ends normally after this long plus up to 25 % jitter; 0 for never

	// Epoch is optional. It returns a number that changes when earlier deliveries can no longer be
	// trusted, for example because the stream was recreated, and the run fails when that happens.
	// Setting Epoch also makes each run start by querying the stream leader (see [Start]), and makes
	// DeliverNewPolicy start exactly after the last sequence that the leader reported.
	Epoch func() uint64

	OnStart      func(Start) error         // optional; called before the first message of each run
	OnHeartbeat  func(seq uint64) error    // optional; every message up to seq has been delivered
	OnTick       func(now time.Time) error // optional; called every TickInterval
	TickInterval time.Duration

	// The remaining fields apply only to Loop.

	OnError    func(error)   // optional; called when a run has failed
	RetryDelay time.Duration // pause after a failed run

	// Strict is for callers that must be notified whenever they may have missed a message. It makes
	// three events fail the run, so that OnError is called: a gap in the delivery sequence, any
	// change of the connection's status, and an advisory that the stream was deleted. It also
	// deletes each consumer after use. The NATS user needs permission to subscribe to that advisory
	// and to delete consumers. Without Strict, a gap or a reconnect silently starts a new run.
	Strict bool
}

// Start describes the beginning of a run.
type Start struct {
	Time       time.Time // local time just after the consumer was created
	Reconnects uint64    // the connection's reconnect count before the run's first request
	Consumer   *jetstream.ConsumerInfo

	// These fields are set only if [Reader.Epoch] is. They come from the stream leader, which assigns
	// sequences and timestamps, whereas the consumer may run on a follower.
	Leader      server.Tip    // the end of the stream
	Messages    uint64        // number of stored messages
	ClockOffset time.Duration // the leader's clock minus the local clock
}

// ErrNotPermitted means that the NATS user may not create the consumer of an Optional reader.
var ErrNotPermitted = errors.New("the NATS user lacks read permission")

var errGap = errors.New("a message was lost between server and client")

// consumer is the client-side state of one ephemeral consumer. It has its own copy of the Reader.
type consumer struct {
	Reader
	name      string // empty until the consumer has been created
	delivered uint64 // consumer sequence of the last message received
	streamSeq uint64 // stream sequence of that message
}

// create creates the consumer on the server: a push consumer that delivers to inbox, or a pull
// consumer if inbox is empty.
func (c *consumer) create(ctx context.Context, inbox string, timeout time.Duration) (*jetstream.ConsumerInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ctx, deny := context.WithCancelCause(ctx)
	defer deny(nil)
	if c.Optional { // the server reports a permission violation asynchronously, and never replies
		// Until this function returns, a permission violation that names c.Filter cancels the request.
		defer c.Link.ExpectDenied(c.Filter, func() { deny(ErrNotPermitted) })()
	}
	created, err := c.Link.JS.CreateConsumer(ctx, c.Stream, jetstream.ConsumerConfig{
		Name: c.Name + "-" + nuid.Next(), DeliverSubject: inbox, IdleHeartbeat: c.Heartbeat,
		FilterSubject: c.Filter, DeliverPolicy: c.Policy, OptStartSeq: c.StartSeq, HeadersOnly: c.HeadersOnly,
		AckPolicy: jetstream.AckNonePolicy, InactiveThreshold: 10 * time.Second, MemoryStorage: true, Replicas: 1,
	})
	if err != nil && errors.Is(context.Cause(ctx), ErrNotPermitted) {
		return nil, fmt.Errorf("read %s: %w", c.Filter, ErrNotPermitted)
	}
	// Muster creates no streams on a NATS server whose version is too old. If that explains the
	// missing stream, return the version error instead.
	if tooOld := c.Link.Outdated(); tooOld != nil && errors.Is(err, jetstream.ErrStreamNotFound) {
		return nil, tooOld
	}
	if err != nil {
		return nil, fmt.Errorf("create consumer on stream %s: %w", c.Stream, err)
	}
	c.name = created.CachedInfo().Name
	return created.CachedInfo(), nil
}

// deliver passes a stream message to OnMessage, or returns errGap if an earlier delivery was lost.
func (c *consumer) deliver(msg *nats.Msg) error {
	meta, err := msg.Metadata()
	if c.delivered++; err != nil || meta.Sequence.Consumer != c.delivered {
		return errGap
	}
	c.streamSeq = meta.Sequence.Stream
	return c.OnMessage(msg, meta)
}

// statusError converts an unexpected status message from the server into an error.
func statusError(msg *nats.Msg) error {
	return fmt.Errorf("the server stopped the consumer: %s %s", server.StatusOf(msg), msg.Header.Get("Description"))
}
