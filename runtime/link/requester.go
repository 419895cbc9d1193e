package link

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/sweep"
)

// maxPendingBytes limits the total size of the replies that were received but not yet passed to
// their callbacks.
const maxPendingBytes = 256 << 20

// sweepEvery is the interval between timeout checks (sweeps), and therefore the precision of timeouts.
const sweepEvery = RequestTimeout / 10

// errNoReply means that a request was sent but timed out.
var errNoReply = fmt.Errorf("no reply in time: %w", context.DeadlineExceeded)

// Requester sends NATS requests and passes the replies to callbacks, so that an in-flight request
// needs no goroutine, channel or timer of its own. The callbacks of all replies run on one
// goroutine, so a callback must not block.
//
// Requester also measures the reply delay, the longest recent round-trip time, which extends
// timeouts under overload; see [Link.Delay]. To measure late replies too, it keeps a timed-out
// request in pending until maxDelay after it was sent.
type Requester struct {
	nc      *nats.Conn
	closing context.Context // done once the connection is being closed

	mu      sync.Mutex
	prefix  string // a reply subject is prefix plus the request's id
	lastID  uint64 // the most recently assigned id
	pending map[uint64]pendingRequest
	sweeper *sweep.Sweeper // calls expire periodically while pending is not empty
	sweptAt time.Time      // time of the last sweep, or when pending became non-empty
	delay   delay
}

type pendingRequest struct {
	sent     time.Time
	callback func(*nats.Msg, error) // nil once the request has timed out
}

func newRequester(closing context.Context, nc *nats.Conn) (*Requester, error) {
	r := &Requester{nc: nc, closing: closing, prefix: nc.NewInbox() + ".", pending: map[uint64]pendingRequest{}}
	r.sweeper = sweep.New(sweepEvery, &r.mu, r.expire)
	sub, err := nc.Subscribe(r.prefix+"*", r.receive)
	if err == nil {
		err = sub.SetPendingLimits(-1, maxPendingBytes)
	}
	if err != nil {
		return nil, fmt.Errorf("subscribe to replies: %w", err)
	}
	return r, nil
}

// Send publishes msg and calls callback exactly once: with the reply, with [nats.ErrNoResponders],
// with a timeout error that wraps [context.DeadlineExceeded], or with the publish error.
func (r *Requester) Send(msg *nats.Msg, callback func(*nats.Msg, error)) {
	now := time.Now()
	r.mu.Lock()
	r.lastID++
	id := r.lastID
	if len(r.pending) == 0 {
		r.sweptAt = now
	}
	r.pending[id] = pendingRequest{now, callback}
	r.sweeper.Begin() // does nothing if it is already running
	r.mu.Unlock()
	msg.Reply = r.prefix + strconv.FormatUint(id, 36)
	if err := r.nc.PublishMsg(msg); err != nil {
		if callback := r.finish(id); callback != nil {
			callback(nil, err)
		}
	}
}

// Request is the blocking form of [Requester.Send]. It returns early if ctx is done.
func (r *Requester) Request(ctx context.Context, msg *nats.Msg) (*nats.Msg, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	type outcome struct {
		reply *nats.Msg
		err   error
	}
	done := make(chan outcome, 1)
	r.Send(msg, func(reply *nats.Msg, err error) { done <- outcome{reply, err} })
	select {
	case o := <-done:
		return o.reply, o.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// finish removes a request and records its round-trip time. It returns the request's callback, or
// nil if the callback was already called.
func (r *Requester) finish(id uint64) func(*nats.Msg, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p, ok := r.pending[id]
	if !ok {
		return nil
	}
	delete(r.pending, id)
	took := time.Since(p.sent)
	r.delay.observe(took, p.sent.Add(took))
	return p.callback
}

func (r *Requester) receive(msg *nats.Msg) {
	id, err := strconv.ParseUint(msg.Subject[len(r.prefix):], 36, 64)
	if err != nil {
		return
	}
	switch callback := r.finish(id); {
	case callback == nil: // the request has timed out
	case len(msg.Data) == 0 && msg.Header.Get("Status") == "503":
		callback(nil, nats.ErrNoResponders)
	default:
		callback(msg, nil)
	}
}

// currentDelay returns the reply delay, counting a stall of this process as a delay too. A stall
// shows up as an overdue sweep. After a stall, the sweep may run before the replies that arrived in
// the meantime are read, and would time out their requests unless the timeout were extended. r.mu
// must be held.
func (r *Requester) currentDelay(now time.Time) time.Duration {
	if len(r.pending) > 0 {
		r.delay.observe(now.Sub(r.sweptAt)-sweepEvery, now)
	}
	return r.delay.at(now)
}

// expire marks overdue requests as timed out and later removes them. It is called with r.mu held.
// It returns the callbacks to run without the lock, and whether any request is still tracked.
func (r *Requester) expire(now time.Time) (timeouts []func(), remaining bool) {
	timeout := timeoutAt(r.currentDelay(now)) // RequestTimeout plus twice the delay
	r.sweptAt = now
	for id, p := range r.pending {
		switch age := now.Sub(p.sent); {
		case p.callback != nil && age > timeout:
			timeouts = append(timeouts, func() { p.callback(nil, errNoReply) })
			r.pending[id] = pendingRequest{sent: p.sent}
		case p.callback == nil && (age > maxDelay || r.closing.Err() != nil):
			delete(r.pending, id)
		}
	}
	return timeouts, len(r.pending) > 0
}
