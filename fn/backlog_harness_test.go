package fn_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"muster/fn"
	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/wire"
)

// tally is the record of a [worker].
type tally struct {
	Seen     []int    `json:"seen,omitempty"`
	Count    int      `json:"count"`
	Failures []string `json:"failures,omitempty"`
}

// burst asks a worker to make sends or fetches.
type burst struct {
	N       int    `json:"n"`
	First   int    `json:"first,omitzero"`
	Op      string `json:"op,omitzero"`
	To      string `json:"to,omitzero"` // a key or a URL; "" for a key for each send
	Ordered bool   `json:"ordered,omitzero"`
	Bytes   int    `json:"bytes,omitzero"`
}

type numbered struct {
	N   int    `json:"n"`
	Pad string `json:"pad,omitzero"`
}

// The origins of a worker.
const (
	healthyOrigin = "http://healthy.test"
	slowOrigin    = "http://slow.test"
	silentOrigin  = "http://silent.test"
	largeOrigin   = "http://large.test"
	failingOrigin = "http://failing.test"
)

var errNotYet = fn.Code("NotYet", 503, "not yet")

// worker is a function that queues work in bursts, with the origins that it fetches from.
type worker struct {
	*fn.Function[tally]
	isBlocked   atomic.Bool // the ops note and got fail for now; note does so only for the number 0
	isRejecting atomic.Bool // note rejects the number 1
	isRepaired  atomic.Bool // failingOrigin succeeds

	mu      sync.Mutex
	fetches map[string]int // attempts, by idempotency key
}

func newWorker(name string, sends ...string) *worker {
	w := &worker{Function: fn.New[tally](name, "key"), fetches: map[string]int{}}
	f := w.Function
	f.Sends(sends...)
	f.Origins(healthyOrigin, slowOrigin, silentOrigin, largeOrigin, failingOrigin)
	core.Of(f).Fetcher = w.answer

	fn.Change(f, "send", "send", func(c *fn.Call, _ *tally, in burst) (none, error) {
		send := c.Send
		if in.Ordered {
			send = c.SendOrdered
		}
		for n := in.First; n < in.First+in.N; n++ {
			send(in.Op, numbered{n, strings.Repeat("x", in.Bytes)}, cmp.Or(in.To, key(n)))
		}
		return none{}, nil
	})
	fn.Change(f, "fetch", "fetch", func(c *fn.Call, _ *tally, in burst) (none, error) {
		for range in.N {
			c.ReplyTo(cmp.Or(in.Op, "got"), "failed").Fetch(wire.Fetch{URL: in.To, Body: strings.Repeat("x", in.Bytes)})
		}
		return none{}, nil
	})
	fn.Change(f, "count", "count", func(_ *fn.Call, r *tally, _ numbered) (none, error) {
		r.Count++
		return none{}, nil
	})
	fn.Change(f, "slow", "count slowly", func(_ *fn.Call, r *tally, _ numbered) (none, error) {
		time.Sleep(18 * time.Millisecond)
		r.Count++
		return none{}, nil
	})
	fn.Change(f, "note", "note a number", func(_ *fn.Call, r *tally, in numbered) (none, error) {
		switch {
		case in.N == 0 && w.isBlocked.Load():
			return none{}, errNotYet
		case in.N == 1 && w.isRejecting.Load():
			return none{}, errTooHigh
		}
		r.Seen, r.Count = append(r.Seen, in.N), r.Count+1
		return none{}, nil
	})
	fn.Private(f, "got", func(_ *fn.Call, r *tally, _ none) error {
		if w.isBlocked.Load() {
			return errNotYet
		}
		r.Count++
		return nil
	})
	fn.Private(f, "failed", func(_ *fn.Call, r *tally, in fn.Failure) error {
		r.Failures = append(r.Failures, string(in.Code))
		return nil
	})
	return w
}

func (w *worker) answer(ctx context.Context, id string, request wire.Fetch) (wire.FetchResponse, error) {
	w.mu.Lock()
	w.fetches[id]++
	w.mu.Unlock()

	switch {
	case request.URL == silentOrigin:
		<-ctx.Done()
		return wire.FetchResponse{}, ctx.Err()
	case request.URL == slowOrigin:
		time.Sleep(15 * time.Second)
	case request.URL == largeOrigin:
		return wire.FetchResponse{Status: 200, Body: strings.Repeat("x", 50_000)}, nil
	case request.URL == failingOrigin && !w.isRepaired.Load():
		return wire.FetchResponse{Status: 503}, nil
	}
	return wire.FetchResponse{Status: 200}, nil
}

// attempts returns the number of fetches, and that of their attempts.
func (w *worker) attempts() (fetches, attempts int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, n := range w.fetches {
		attempts += n
	}
	return len(w.fetches), attempts
}

func (b burst) String() string {
	text, _ := json.Marshal(b) // it has only numbers and strings
	return string(text)
}

// queue requests a burst, in as many parts as the limit on a handler's actions calls for.
func (w *world) queue(subject string, b burst) {
	w.t.Helper()
	for end := b.First + b.N; b.First < end; b.First += b.N {
		b.N = min(end-b.First, core.MaxActions)
		w.expect("{}", subject, b.String())
	}
}

// awaitCount waits until a worker's record has a count, and fails if that takes more fake time than within.
func (w *world) awaitCount(function, key string, count int, within time.Duration) tally {
	w.t.Helper()
	for end := time.Now().Add(within); ; time.Sleep(100 * time.Millisecond) {
		record := view[tally](w, function, key)
		if record.Count == count {
			return record
		}
		if record.Count > count || time.Now().After(end) {
			w.t.Fatalf("the count of %s is %d within %v, want %d; problems: %q", key, record.Count, within, count, w.status(function).Problems)
		}
	}
}

func (w *world) startWorkerWithQuota(f *worker, bytes int) *replica {
	start(w, f.Function).stop()
	w.expect(fmt.Sprintf(`"bytes":%d`, bytes), "registry.quota.work", ofSize(bytes))
	return start(w, f.Function)
}

// onEachPath runs a test with pending keys, and with the outbox that a function uses beside a released replica.
func onEachPath(t *testing.T, function string, test func(t *testing.T, w *world)) {
	t.Run("pending keys", func(t *testing.T) { inWorld(t, test) })
	t.Run("outbox", func(t *testing.T) {
		inWorld(t, func(t *testing.T, w *world) {
			w.reportReleasedReplica(function)
			test(t, w)
		})
	})
}

// reportReleasedReplica sends the reports of a released replica until stop is called or the test ends.
func (w *world) reportReleasedReplica(function string) (stop func()) {
	const report = `{"replica":"released","version":"0.0.0+old"}`
	request(w.t, w.nc, "registry.report."+function, report)

	ctx, stop := context.WithCancel(w.t.Context())
	go func() {
		for ctxtime.Sleep(ctx, custom.ReportInterval) {
			_ = w.nc.PublishRequest(custom.ReportSubject(function), w.nc.NewInbox(), []byte(report)) // the server may be down
		}
	}()
	return stop
}
