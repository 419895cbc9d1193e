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

// answerBytes is how much may have come and not been taken yet.
const answerBytes = 256 << 20

// sweepEvery is how precise timeouts are.
const sweepEvery = LookTimeout / 10

// errNoAnswer says that a request was sent and nothing came back in time.
var errNoAnswer = fmt.Errorf("no answer in time: %w", context.DeadlineExceeded)

// Requester sends requests whose answers are taken by callbacks, all on one goroutine: a thousand under way need no
// goroutine, channel or timer each. A callback must not wait.
//
// It also measures [Link.Delay], for which it remembers a request for a while after its timeout.
type Requester struct {
	nc      *nats.Conn
	closing context.Context

	mu      sync.Mutex
	prefix  string
	next    uint64
	pending map[uint64]pendingRequest
	late    *sweep.Sweeper
	swept   time.Time // the last sweep, or when pending ceased to be empty
	delay   delay
}

type pendingRequest struct {
	sent time.Time
	then func(*nats.Msg, error) // nil after the timeout
}

func newRequester(closing context.Context, nc *nats.Conn) (*Requester, error) {
	r := &Requester{nc: nc, closing: closing, prefix: nc.NewInbox() + ".", pending: map[uint64]pendingRequest{}}
	r.late = sweep.New(sweepEvery, &r.mu, r.expire)
	sub, err := nc.Subscribe(r.prefix+"*", r.receive)
	if err != nil {
		return nil, fmt.Errorf("subscribe to answers: %w", err)
	}
	if err := sub.SetPendingLimits(-1, answerBytes); err != nil {
		return nil, fmt.Errorf("subscribe to answers: %w", err)
	}
	return r, nil
}

// Send sends msg and calls then once: with the answer, [nats.ErrNoResponders], [errNoAnswer], or what kept the request
// from being sent.
func (r *Requester) Send(msg *nats.Msg, then func(*nats.Msg, error)) {
	now := time.Now()
	r.mu.Lock()
	r.next++
	id := r.next
	if len(r.pending) == 0 {
		r.swept = now
	}
	r.pending[id] = pendingRequest{now, then}
	r.late.Begin()
	r.mu.Unlock()
	msg.Reply = r.prefix + strconv.FormatUint(id, 36)
	if err := r.nc.PublishMsg(msg); err != nil {
		if then := r.take(id); then != nil {
			then(nil, err)
		}
	}
}

// Request is [Requester.Send] for a caller that waits, until ctx ends at the latest.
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

// take ends a request. It returns the callback, or nil if that was called already.
func (r *Requester) take(id uint64) func(*nats.Msg, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p, ok := r.pending[id]
	if !ok {
		return nil
	}
	delete(r.pending, id)
	took := time.Since(p.sent)
	r.delay.observe(took, p.sent.Add(took))
	return p.then
}

func (r *Requester) receive(msg *nats.Msg) {
	id, err := strconv.ParseUint(msg.Subject[len(r.prefix):], 36, 64)
	if err != nil {
		return
	}
	switch then := r.take(id); {
	case then == nil: // too late
	case len(msg.Data) == 0 && msg.Header.Get("Status") == "503":
		then(nil, nats.ErrNoResponders)
	default:
		then(msg, nil)
	}
}

// currentDelay includes a stall of this process, which shows as an overdue sweep. After a stall, timers
// may fire before the answers that arrived meanwhile are read. r.mu is held.
func (r *Requester) currentDelay(now time.Time) time.Duration {
	if len(r.pending) > 0 {
		r.delay.observe(now.Sub(r.swept)-sweepEvery, now)
	}
	return r.delay.at(now)
}

// expire fails what was not answered in time.
func (r *Requester) expire(now time.Time) (late []func(), left bool) {
	timeout := timeoutAt(r.currentDelay(now))
	r.swept = now
	for id, p := range r.pending {
		switch age := now.Sub(p.sent); {
		case p.then != nil && age > timeout:
			late = append(late, func() { p.then(nil, errNoAnswer) })
			r.pending[id] = pendingRequest{sent: p.sent}
		case p.then == nil && (age > maxDelay || r.closing.Err() != nil):
			delete(r.pending, id)
		}
	}
	return late, len(r.pending) > 0
}
