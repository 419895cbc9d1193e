// Package resend repeats NATS requests that get no reply. NATS keeps routing requests to a frozen
// replica until it misses several pings. A repeated request may reach another replica instead.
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

	"muster/wire"
)

const (
	minInterval = 250 * time.Millisecond // between two attempts
	minTimeout  = 50 * time.Millisecond  // the least time that must be left for a copy to be worth sending

	// The default and the maximum of the header Muster-Timeout.
	defaultTimeout = 4 * time.Second
	maxTimeout     = time.Minute
)

// latencies maps a kind of request to an *atomic.Int64, the recent duration of its
// successful attempts in nanoseconds. All callers in the process share it.
var latencies sync.Map

type latencyKey struct{}

// Allow returns a context under which [Request] repeats requests. kind names a group of requests
// that take about equally long, usually those of one op, such as "declare.view".
func Allow(ctx context.Context, kind string) context.Context {
	latency, ok := latencies.Load(kind)
	if !ok {
		latency, _ = latencies.LoadOrStore(kind, new(atomic.Int64))
	}
	return context.WithValue(ctx, latencyKey{}, latency)
}

// AllowSlow is like [Allow] for a request that normally takes about as long as latency, and whose
// copies would be costly.
func AllowSlow(ctx context.Context, latency time.Duration) context.Context {
	expected := new(atomic.Int64)
	expected.Store(int64(latency))
	return context.WithValue(ctx, latencyKey{}, expected)
}

type copiedKey struct{}

// NoteCopies returns a context under which [Request] sets copied before it sends a copy.
func NoteCopies(ctx context.Context, copied *atomic.Bool) context.Context {
	return context.WithValue(ctx, copiedKey{}, copied)
}

func noteCopy(ctx context.Context) {
	if copied, ok := ctx.Value(copiedKey{}).(*atomic.Bool); ok {
		copied.Store(true)
	}
}

// interval returns how long to wait before the next attempt. It grows with the recent latency,
// so that repeats do not add to an overload, and with the time that the request has taken so far.
func interval(latency, elapsed time.Duration) time.Duration {
	return max(minInterval, 2*latency, elapsed/8)
}

// Request is like [nats.Conn.RequestMsgWithContext]. If ctx comes from [Allow], Request also sends
// copies of msg until a reply arrives. Earlier attempts stay open, so a slow request is not cut
// short. A copy's Muster-Timeout is reduced by the time that has passed, so that no attempt can take
// effect later than the first could.
//
// On a slow link, the request or its reply may still be on its way, and a copy would only queue behind
// it. Each copy therefore waits for a ping's round trip, and then as long again.
//
// While another attempt may still succeed, an error reply is held back: a temporary error to a copy,
// and any rejection of a change. The caller gets it when all attempts have failed or time is up.
func Request(ctx context.Context, nc *nats.Conn, msg *nats.Msg) (*nats.Msg, error) {
	latency, allowed := ctx.Value(latencyKey{}).(*atomic.Int64)
	if !allowed {
		return nc.RequestMsgWithContext(ctx, msg)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	began, limit, results := time.Now(), timeoutOf(msg), make(chan result)
	go attempt(ctx, nc, msg, true, results)
	timer := time.NewTimer(interval(time.Duration(latency.Load()), 0))
	defer timer.Stop()
	var held *nats.Msg // the latest error reply
	pinged := make(chan time.Duration, 1)
	for open, resending, drained := 1, true, false; ; {
		select {
		case <-ctx.Done():
			if held != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
				return held, nil
			}
			return nil, ctx.Err()
		case took := <-pinged:
			drained = true
			timer.Reset(min(took, limit-time.Since(began)))
		case <-timer.C:
			elapsed := time.Since(began)
			switch left := limit - elapsed; {
			case resending && left >= minTimeout && !drained:
				go func() { pinged <- ping(ctx, nc, left) }()
			case resending && left >= minTimeout:
				open, drained = open+1, false
				noteCopy(ctx)
				go attempt(ctx, nc, withTimeout(msg, left), false, results)
				timer.Reset(min(interval(time.Duration(latency.Load()), elapsed), left))
			case left > 0:
				timer.Reset(left)
			case held != nil:
				return held, nil
			}
		case r := <-results:
			open--
			switch {
			case r.err != nil && r.first:
				return nil, r.err
			case r.err != nil: // only the first attempt decides whether the request can be sent
			case r.reply.Header.Get(wire.HeaderErrorCode) == "":
				latency.Store(max(int64(r.took), latency.Load()/2))
				return r.reply, nil
			case temporary(r.reply):
				if held = r.reply; r.first {
					return held, nil
				}
			case msg.Header.Get(wire.HeaderRequestID) == "": // a rejected read
				return r.reply, nil
			default:
				held, resending = r.reply, false
			}
			if held != nil && (open == 0 || time.Since(began) >= limit) {
				return held, nil
			}
		}
	}
}

// ping returns the time that a round trip to the server took, or 0 if none was completed within limit.
func ping(ctx context.Context, nc *nats.Conn, limit time.Duration) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	began := time.Now()
	if !nc.IsConnected() || nc.FlushWithContext(ctx) != nil {
		return 0
	}
	return time.Since(began)
}

// result is the outcome of one attempt.
type result struct {
	reply *nats.Msg
	err   error
	first bool // it is the original, not a copy
	took  time.Duration
}

// attempt sends msg once, and delivers the outcome unless ctx ends.
func attempt(ctx context.Context, nc *nats.Conn, msg *nats.Msg, first bool, results chan<- result) {
	sent := time.Now()
	reply, err := nc.RequestMsgWithContext(ctx, msg)
	if ctx.Err() != nil {
		return
	}
	select {
	case results <- result{reply, err, first, time.Since(sent)}:
	case <-ctx.Done():
	}
}

// timeoutOf returns the time for which Muster works on msg.
func timeoutOf(msg *nats.Msg) time.Duration {
	timeout, err := time.ParseDuration(msg.Header.Get(wire.HeaderTimeout))
	if err != nil {
		return defaultTimeout
	}
	return min(timeout, maxTimeout)
}

// withTimeout returns a copy of msg with another Muster-Timeout.
func withTimeout(msg *nats.Msg, timeout time.Duration) *nats.Msg {
	header := nats.Header{}
	maps.Copy(header, msg.Header)
	header.Set(wire.HeaderTimeout, timeout.String())
	return &nats.Msg{Subject: msg.Subject, Data: msg.Data, Header: header}
}

// temporary reports whether an error reply says that a retry may succeed.
func temporary(reply *nats.Msg) bool {
	var e wire.ErrorBody
	return json.Unmarshal(reply.Data, &e) == nil && e.Retryable
}
