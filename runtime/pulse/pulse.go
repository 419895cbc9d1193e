package pulse

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
)

// StallDetector detects stalls of this process and of its NATS server, in order to estimate the age of
// incoming messages.
//
// A request states how long its caller will wait, but not when it was sent. Usually that does not
// matter, because requests are handled within a millisecond. While the process or the server is
// stalled, however, requests pile up in buffers and look new when they are finally handled. By then
// their callers may have timed out and retried on another replica.
//
// The detector runs a ticker and pings the server. While both are on time, messages count as new.
// After a stall, messages count as sent at the start of the stall, until the server has replied to
// a ping on time and all messages received before that reply have been handled.
//
// Package runtime starts a detector for every service that has mutating ops, and for
// single-instance services, such as the one on each sled. The runtime drops requests that have
// expired on arrival. A request can also expire while it is handled, so immediately before they
// act, handlers and background workers check with store.Awaited that their caller is still waiting.
//
// The detector cannot notice a delay in the caller or in another NATS server.
//
// Times of type time.Duration are [Uptime] values.
type StallDetector struct {
	nc   *nats.Conn
	log  *slog.Logger
	once sync.Once
	// earliest [Uptime] at which an unhandled message may have been sent; 0 if not started or
	// stopped
	oldest atomic.Int64
	awake  awakeClock // see Awake

	// barriers holds the functions registered by AddQueue. A plain slice would make StallDetector
	// incomparable, which would break the released API.
	barriers atomic.Pointer[[]func(done func())]
}

const (
	tickInterval   = 100 * time.Millisecond
	stallThreshold = 300 * time.Millisecond // a longer gap between ticks, or a slower ping, is a stall
	pingInterval   = time.Second
	pingTimeout    = 10 * time.Second
	resumeGrace    = 200 * time.Millisecond // time for a resumed server to read its sockets
	drainTimeout   = time.Second            // longest wait for the queues to drain, in case one of them is blocked
)

// Sent estimates the earliest time at which a message that is handled at now was sent. It ignores
// normal network latency, and so returns now unless a stall has been detected.
func (p *StallDetector) Sent(now time.Time) time.Time {
	oldest := time.Duration(p.oldest.Load())
	if age := Uptime(now) - oldest; age > stallThreshold && oldest != 0 {
		return now.Add(-age)
	}
	return now
}

// Start runs the detector until ctx ends, in a goroutine that is added to work. Calls after the
// first have no effect.
func (p *StallDetector) Start(ctx context.Context, nc *nats.Conn, log *slog.Logger, work *sync.WaitGroup) {
	p.once.Do(func() {
		p.nc, p.log = nc, log
		p.oldest.Store(int64(Uptime(time.Now())))
		work.Go(func() { p.run(ctx) })
	})
}

// AddQueue registers an additional message queue that must drain after a stall, besides the
// subscription queues of the connection. barrier must call done once all messages that are in the
// queue at the time of the call have been handled.
func (p *StallDetector) AddQueue(barrier func(done func())) {
	for {
		old := p.barriers.Load()
		all := []func(func()){barrier}
		if old != nil {
			all = append(all, *old...)
		}
		if p.barriers.CompareAndSwap(old, &all) {
			return
		}
	}
}

// Beat records, for the [StallDetector.Awake] clock, that the process is running. now is an [Uptime].
func (p *StallDetector) Beat(now time.Duration) { p.awake.tick(now) }

// Awake returns the reading at t, which must be the current time, of a clock that pauses while this
// process is stalled.
func (p *StallDetector) Awake(t time.Time) time.Duration { return p.awake.at(Uptime(t)) }

// run drives the detector with ticks and ping results until ctx ends.
func (p *StallDetector) run(ctx context.Context) {
	tick := time.NewTimer(untilTick())
	defer tick.Stop()
	results := make(chan bool, 1)
	d, warned := newDetector(Uptime(time.Now())), false
	for {
		p.oldest.Store(int64(d.oldest))
		if stalled := d.lastTick - d.oldest; stalled > pingInterval && !warned {
			p.log.Warn("this process or its NATS server stalled; earlier requests are executed only if their callers may still be waiting", "for", stalled)
			warned = true
		}
		warned = warned && d.stalled()
		select {
		case <-ctx.Done():
			p.oldest.Store(0)
			if d.pingSent != 0 {
				<-results
			}
			return
		case <-tick.C:
			tick.Reset(untilTick())
			now := Uptime(time.Now())
			p.Beat(now)
			if d.tick(now, p.nc.IsConnected()) {
				go func(drain bool) { results <- p.ping(ctx, drain) }(d.pingDrains)
			}
		case ok := <-results:
			d.pong(Uptime(time.Now()), ok)
		}
	}
}

// untilTick returns the time until the next tick, which all detectors of a process share; see [Align].
func untilTick() time.Duration {
	return tickInterval - time.Duration(time.Now().UnixNano())%tickInterval
}

// ping makes a round trip to the server, and reports whether it succeeded. While disconnected, it
// skips the round trip and counts it as a success. If drain is true, it also waits up to
// drainTimeout for the messages received so far to be handled.
func (p *StallDetector) ping(ctx context.Context, drain bool) bool {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	if p.nc.IsConnected() && p.nc.FlushWithContext(ctx) != nil {
		return false
	}
	if !drain {
		return true
	}
	var barriers []func(func())
	if added := p.barriers.Load(); added != nil {
		barriers = *added
	}
	// No goroutine waits for the barriers, because a closed connection never passes them.
	var left atomic.Int64
	left.Store(int64(len(barriers)) + 1)
	drained := make(chan struct{})
	passed := func() {
		if left.Add(-1) == 0 {
			close(drained)
		}
	}
	if p.nc.Barrier(passed) != nil {
		return false
	}
	for _, barrier := range barriers {
		go barrier(passed)
	}
	select {
	case <-drained:
	case <-time.After(drainTimeout):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// detector is the state machine of a [StallDetector]. It does no I/O. All times are [Uptime] values.
type detector struct {
	oldest         time.Duration // earliest time at which an unhandled message may have been sent
	lastTick       time.Duration // when tick was last called
	pingSent       time.Duration // when the outstanding ping was sent; 0 if there is none
	pingDrains     bool          // the outstanding ping also waits for the queues to drain
	lastPong       time.Duration // when the last successful ping completed
	nextPing       time.Duration // earliest time for the next ping
	processStalled bool          // this process stalled, and no ping has completed on time since
	serverStalled  bool          // the server or the network stalled, and no ping has completed on time since
}

func newDetector(now time.Duration) detector {
	return detector{oldest: now, lastTick: now, lastPong: now, nextPing: now + pingInterval}
}

func (d *detector) stalled() bool { return d.processStalled || d.serverStalled }

// tick advances the detector to now and reports whether to send a ping.
func (d *detector) tick(now time.Duration, connected bool) (ping bool) {
	before := d.lastTick
	d.lastTick = now
	switch gap := now - before; {
	case gap > pingInterval: // the server may have been suspended too, so give it time to catch up
		d.processStalled, d.nextPing = true, now+resumeGrace
	case gap > stallThreshold && !d.processStalled: // a short stall, typical of a busy machine
		d.processStalled, d.nextPing = true, now
	}
	switch late := d.pingSent != 0 && now-d.pingSent > stallThreshold; {
	case !connected: // nothing arrives while disconnected, and a new connection has no backlog
		d.serverStalled = false
	case late && !d.stalled():
		d.serverStalled, d.oldest = true, d.lastPong
	}
	if !d.stalled() {
		d.oldest = now
	}
	if d.pingSent != 0 || now < d.nextPing || !connected && !d.processStalled {
		return false
	}
	d.pingSent, d.pingDrains = now, d.stalled()
	return true
}

// pong records the result of the outstanding ping. A late reply does not end a stall, because it
// may have overtaken messages that the server buffered while it was stalled. However, if the ping
// drained the queues, all messages that reached the server before the previous reply have been
// handled, so oldest can advance to that time.
func (d *detector) pong(now time.Duration, ok bool) {
	late := now-d.pingSent > stallThreshold
	d.pingSent = 0
	switch {
	case !ok:
		d.nextPing = now
		return
	case late:
		d.serverStalled, d.nextPing = true, now+resumeGrace
		if d.pingDrains {
			d.oldest = max(d.oldest, d.lastPong)
		}
	default:
		d.processStalled, d.serverStalled = false, false
		d.oldest, d.nextPing = now, now+pingInterval
	}
	d.lastPong = now
}
