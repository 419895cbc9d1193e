package reader

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/server"
	"muster/wire"
)

const (
	requestTimeout   = 2 * time.Second        // for querying the stream's leader and for creating a consumer
	maxCreateTimeout = 16 * time.Second       // see Loop
	deleteTimeout    = 300 * time.Millisecond // for deleting a consumer, which expires anyway
)

// Run creates a JetStream push consumer on r.Stream and passes its messages to the Reader's
// callbacks. It returns nil when ctx is done or r.Lifetime is over. It returns an error if the
// consumer cannot be created, if a callback fails, or as soon as a message may have been missed. A
// value received from stop also ends the run and is returned; stop may be nil.
func (r Reader) Run(ctx context.Context, stop <-chan error) error {
	p := &pushRun{consumer: consumer{Reader: r}, createTimeout: requestTimeout, stop: stop}
	return p.run(ctx)
}

// Loop repeats Run until ctx is done. After a failed run it calls OnError and waits for RetryDelay,
// or until one of the watched events occurs. Without r.Strict, it watches only for a reconnect, and
// a reconnect or a lost message (errGap) starts a new run without counting as a failure. With
// r.Strict, it also watches for a disconnect and for the deletion of the stream, and all four count
// as failures.
//
// After a server restart, thousands of clients may need new consumers at once, and a request that has
// timed out is still executed. In a large fleet, Loop therefore waits for a random part of
// [link.Link.Spread] between runs. Without r.Strict, the timeout for creating a consumer also doubles
// each time that it expires.
func (r Reader) Loop(ctx context.Context) {
	nc, watched, deleted := r.Link.NC, []nats.Status{nats.CONNECTED}, make(chan *nats.Msg, 4)
	if r.Strict {
		watched = append(watched, nats.RECONNECTING, nats.DISCONNECTED)
		// If this subscription fails, IdleTimeout detects a deleted stream slightly later.
		if sub, err := nc.ChanSubscribe(wire.StreamDeleted(r.Stream), deleted); err == nil {
			defer sub.Unsubscribe() //nolint:errcheck // fails only if the connection is closed
		}
	}
	statuses := nc.StatusChanged(watched...)
	defer nc.RemoveStatusListener(statuses)
	createTimeout := requestTimeout
	for ctx.Err() == nil {
		p := &pushRun{consumer: consumer{Reader: r}, createTimeout: createTimeout, statuses: statuses, deleted: deleted}
		err := error(server.NotConnected())
		if nc.IsConnected() {
			err = p.run(ctx)
		}
		if errors.Is(err, context.DeadlineExceeded) && !r.Strict {
			createTimeout = min(2*createTimeout, maxCreateTimeout)
		} else {
			createTimeout = requestTimeout
		}
		failed := err != nil && (r.Strict || !errors.Is(err, errGap) && ctx.Err() == nil)
		if failed && r.OnError != nil { // call it first, because deleting the consumer may be slow
			r.OnError(err)
		}
		if r.Strict && p.name != "" && nc.IsConnected() { // p.name is the consumer's name, if one was created
			deleteCtx, cancel := context.WithTimeout(context.Background(), deleteTimeout)
			_ = r.Link.JS.DeleteConsumer(deleteCtx, r.Stream, p.name)
			cancel()
		}
		if failed {
			select {
			case <-ctx.Done():
			case <-statuses:
			case <-deleted:
			case <-time.After(r.RetryDelay):
			}
		}
		// A run that ended on schedule is already spread out, and one without a connection sent nothing.
		if spread := r.Link.Spread(); spread > 0 && !p.expired && nc.IsConnected() {
			select {
			case <-ctx.Done():
			case <-time.After(rand.N(spread)):
			}
		}
	}
}

// pushRun is the state of one run, which lasts as long as one push consumer.
type pushRun struct {
	consumer
	epoch         uint64 // the result of Reader.Epoch at the start; it changes when earlier deliveries become invalid
	createTimeout time.Duration
	expired       bool // the run ended because its lifetime was over

	// Events that end the run. Any of these channels may be nil.
	stop     <-chan error
	statuses <-chan nats.Status // changes of the connection's status
	deleted  <-chan *nats.Msg   // advisories that the stream was deleted

	mu         sync.Mutex // held during startup and while a message is handled
	active     bool       // messages are passed on; false before startup and after the end
	lastActive time.Time  // when the last message or heartbeat was handled
}

func (p *pushRun) run(ctx context.Context) error {
	failed := make(chan error, 1)
	sub, err := p.Link.NC.Subscribe(p.Link.NC.NewInbox(), func(msg *nats.Msg) {
		p.mu.Lock()
		defer p.mu.Unlock()
		if !p.active {
			return
		}
		if err := p.handle(msg); err != nil {
			p.active = false
			failed <- err
		}
		p.lastActive = time.Now()
	})
	if err == nil && p.MaxPendingBytes > 0 {
		err = sub.SetPendingLimits(-1, p.MaxPendingBytes)
	}
	if err != nil {
		return fmt.Errorf("subscribe to %s: %w", p.Stream, err)
	}
	defer sub.Unsubscribe() //nolint:errcheck // fails only if the connection is closed
	p.mu.Lock()
	err = p.start(ctx, sub.Subject)
	p.active, p.lastActive = err == nil, time.Now()
	p.mu.Unlock()
	if err != nil {
		return err
	}
	err = p.wait(ctx, failed)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.active = false
	return err
}

// start creates the consumer and calls OnStart. If Epoch is set, it first asks the stream's leader
// for the end of the stream (TipOf) and for how far the leader's clock is ahead of the local one
// (Ahead).
func (p *pushRun) start(ctx context.Context, inbox string) (err error) {
	start := Start{Reconnects: p.Link.NC.Stats().Reconnects}
	if p.Epoch != nil {
		infoCtx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		sent := time.Now()
		stream, err := p.Link.JS.Stream(infoCtx, p.Stream)
		if err != nil {
			return fmt.Errorf("get info of stream %s: %w", p.Stream, err)
		}
		info := stream.CachedInfo()
		start.Leader, start.Messages, start.ClockOffset = server.TipOf(info, sent), info.State.Msgs, server.Ahead(sent, time.Now(), info.TimeStamp)
		if p.epoch = p.Epoch(); p.Policy == jetstream.DeliverNewPolicy {
			p.Policy, p.StartSeq = jetstream.DeliverByStartSequencePolicy, start.Leader.Last+1
		}
	}
	if start.Consumer, err = p.create(ctx, inbox, p.createTimeout); err != nil || p.OnStart == nil {
		return err
	}
	start.Time = time.Now()
	return p.OnStart(start)
}

// wait blocks until the run must end and returns its result. failed carries an error from handle.
func (p *pushRun) wait(ctx context.Context, failed <-chan error) error {
	idle := time.After(p.IdleTimeout)
	var expired, tick <-chan time.Time
	if p.Lifetime > 0 {
		expired = time.After(p.Lifetime + rand.N(p.Lifetime/4))
	}
	if p.OnTick != nil {
		tick = time.Tick(p.TickInterval)
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-expired:
			p.expired = true
			return nil
		case err := <-p.stop:
			return err
		case err := <-failed:
			return err
		case <-p.deleted:
			return errors.New("the bucket was deleted") // the streams that Strict readers read are KV buckets
		case status := <-p.statuses:
			if !p.Strict {
				return nil
			}
			return fmt.Errorf("NATS connection status changed to %s", status)
		case now := <-tick:
			if err := p.checkEpoch(); err != nil {
				return err
			}
			if err := p.OnTick(now); err != nil {
				return err
			}
		case <-idle:
			left := p.Heartbeat // if a callback is running, check again after this long
			if p.mu.TryLock() {
				left = p.IdleTimeout - time.Since(p.lastActive)
				if p.mu.Unlock(); left <= 0 {
					return fmt.Errorf("no message or heartbeat from stream %s", p.Stream)
				}
			}
			idle = time.After(left)
		}
	}
}

// handle processes one delivery: a stream message, a heartbeat or another status message.
func (p *pushRun) handle(msg *nats.Msg) error {
	if err := p.checkEpoch(); err != nil {
		return err
	}
	switch server.StatusOf(msg) {
	case "":
		return p.deliver(msg)
	case "100": // idle heartbeat, with the consumer and stream sequences of the last delivery
		sent, err := strconv.ParseUint(msg.Header.Get(wire.HeaderLastConsumer), 10, 64)
		seq, seqErr := strconv.ParseUint(msg.Header.Get(wire.HeaderLastStream), 10, 64)
		if err != nil || seqErr != nil || sent != p.delivered {
			return errGap
		}
		if p.OnHeartbeat == nil {
			return nil
		}
		return p.OnHeartbeat(seq)
	}
	return statusError(msg)
}

// checkEpoch returns an error if [Reader.Epoch] has changed since the start of the run.
func (p *pushRun) checkEpoch() error {
	if p.Epoch != nil && p.Epoch() != p.epoch {
		return fmt.Errorf("stream %s may have been recreated or truncated and must be read again", p.Stream)
	}
	return nil
}
