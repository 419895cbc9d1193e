// Package resend repeats NATS requests that get no reply. NATS keeps routing requests to a frozen
// replica (a `muster serve` process) until it misses several pings. A repeated request may reach
// another replica instead.
//
// Mark a context with [Allow], and pass it to [Request]. Only reads, and changes that carry a request
// id, are safe to repeat.
package resend

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"

	"muster/internal/ctxtime"
	"muster/wire"
)

const (
	minInterval = 250 * time.Millisecond // between two attempts
	minTimeout  = 50 * time.Millisecond  // the least time that must be left for a copy to be worth sending
	maxElapsed  = time.Minute            // no copy is sent later, so a request id cannot have expired
)

// latencies maps the name of an op (operation) to an *atomic.Int64, the recent duration of its
// successful attempts in nanoseconds. All callers in the process share it.
var latencies sync.Map

type latencyKey struct{}

// Allow returns a context under which [Request] repeats requests. op names the operation, such as
// "declare.view". Requests of one op are expected to take about equally long.
func Allow(ctx context.Context, op string) context.Context {
	latency, ok := latencies.Load(op)
	if !ok {
		latency, _ = latencies.LoadOrStore(op, new(atomic.Int64))
	}
	return context.WithValue(ctx, latencyKey{}, latency)
}

// interval returns how long to wait before the next attempt. It grows with the op's recent latency,
// so that repeats do not add to an overload, and with the time that the request has taken so far.
func interval(latency, elapsed time.Duration) time.Duration {
	return max(minInterval, 2*latency, elapsed/8)
}

// Request is like [nats.Conn.RequestMsgWithContext]. If ctx comes from [Allow], Request also sends
// copies of msg until a reply arrives. Earlier attempts stay open, so a slow request is not cut
// short. A copy's Muster-Timeout is reduced by the time that has passed, so that no attempt can take
// effect later than the first could.
func Request(ctx context.Context, nc *nats.Conn, msg *nats.Msg) (*nats.Msg, error) {
	latency, allowed := ctx.Value(latencyKey{}).(*atomic.Int64)
	if !allowed {
		return nc.RequestMsgWithContext(ctx, msg)
	}
	r := &request{nc: nc, msg: msg, began: time.Now(), latency: latency}
	r.ctx, r.cancel = context.WithCancel(ctx)
	defer r.cancel()
	defer time.AfterFunc(interval(time.Duration(latency.Load()), 0), r.repeat).Stop()
	reply, err := r.attempt(msg)
	if other := r.final.Load(); other != nil {
		return other, nil
	}
	if fallback := r.fallback.Load(); err != nil && fallback != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fallback, nil
	}
	return reply, err
}

// request is one call of Request. The first attempt runs on the caller's goroutine.
type request struct {
	ctx     context.Context
	cancel  context.CancelFunc // ends all attempts
	nc      *nats.Conn
	msg     *nats.Msg
	began   time.Time
	latency *atomic.Int64

	final    atomic.Pointer[nats.Msg] // the reply to a copy that ended the request
	fallback atomic.Pointer[nats.Msg] // the latest temporary error that a copy received
}

// attempt sends msg once and waits for its reply.
func (r *request) attempt(msg *nats.Msg) (*nats.Msg, error) {
	sent := time.Now()
	reply, err := r.nc.RequestMsgWithContext(r.ctx, msg)
	if err == nil && reply.Header.Get(wire.HeaderErrorCode) == "" {
		r.latency.Store(max(int64(time.Since(sent)), r.latency.Load()/2))
	}
	return reply, err
}

// repeat sends copies until the request ends.
func (r *request) repeat() {
	timeout, err := time.ParseDuration(r.msg.Header.Get(wire.HeaderTimeout)) // an error if there is no deadline
	for elapsed := time.Since(r.began); elapsed < maxElapsed; elapsed = time.Since(r.began) {
		header := nats.Header{}
		maps.Copy(header, r.msg.Header)
		if err == nil {
			if timeout-elapsed < minTimeout {
				return
			}
			header.Set(wire.HeaderTimeout, (timeout - elapsed).String())
		}
		go r.sendCopy(&nats.Msg{Subject: r.msg.Subject, Data: r.msg.Data, Header: header})
		if !ctxtime.Sleep(r.ctx, interval(time.Duration(r.latency.Load()), elapsed)) {
			return
		}
	}
}

// sendCopy makes one further attempt. Its reply ends the request, unless it is a temporary error,
// such as Busy. An earlier attempt may then still succeed, so that reply is only a fallback.
func (r *request) sendCopy(msg *nats.Msg) {
	reply, err := r.attempt(msg)
	switch {
	case err != nil: // the first attempt decides which error the caller sees
	case temporary(reply):
		r.fallback.Store(reply)
	default:
		r.final.CompareAndSwap(nil, reply)
		r.cancel()
	}
}

// temporary reports whether reply is an error that a retry may fix.
func temporary(reply *nats.Msg) bool {
	var e wire.ErrorBody
	return reply.Header.Get(wire.HeaderErrorCode) != "" && json.Unmarshal(reply.Data, &e) == nil && e.Retryable
}
