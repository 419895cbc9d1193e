package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"muster/client"
	"muster/internal/ctxtime"
	"muster/internal/parallel"
	"muster/wire"
)

// This file queues each kind of work, and holds it back until the backlog is complete.

const (
	manyKeys   = 256
	maxActions = 200 // of one request
	requesters = 16
	publishers = 256
)

// workKind is a kind of queued work.
type workKind struct {
	name  string // in --kinds and in the data file
	title string
	keys  int // on which the work is applied

	// Either op queues the work, or each item is published on subject, followed by its key.
	op      string
	subject string

	// hold keeps the next n items from running until release is called. Sends need none while they are few.
	hold func(q *queue, ctx context.Context, n int) (release func() error, err error)
}

var workKinds = []workKind{
	{name: "one", title: "sends to one key", keys: 1, op: "send"},
	{name: "many", title: "sends to many keys", keys: manyKeys, op: "send"},
	{name: "fetches", title: "fetch results", keys: manyKeys, op: "fetch", hold: (*queue).holdResponses},
	{name: "timers", title: "timers", keys: manyKeys, op: "remind", hold: (*queue).holdTimers},
	{name: "triggers", title: "triggers", keys: manyKeys, subject: wire.TriggerSubject(queuedName, "apply"), hold: (*queue).holdTriggers},
	{name: "messages", title: "subject messages", keys: manyKeys, subject: queuedName, hold: (*queue).holdTriggers},
}

// batchSize returns how many of n items one request or message queues.
func (k workKind) batchSize(n int) int {
	switch k.op {
	case "":
		return 1
	case "send":
		return min(n/requesters+1, maxActions)
	}
	return min(n/k.keys+1, maxActions) // the work stays on the request's key
}

// batch is the request of the ops that queue work.
type batch struct {
	First int   `json:"first"`
	End   int   `json:"end"`
	Keys  int   `json:"keys"`
	Due   int64 `json:"due"` // of timers, in Unix milliseconds
}

// queue is the work of one kind on one store. It is also the origin of the fetches.
type queue struct {
	*queuedFunction
	kind      workKind
	next      int       // the number of the next item
	queued    tally     // the acknowledged items
	due       time.Time // of new timers
	deadline  time.Time // when the current fill ends
	responses sync.RWMutex
}

func (q *queue) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q.responses.RLock()
	defer q.responses.RUnlock()

	fmt.Fprint(w, r.FormValue("item"))
}

func (q *queue) holdResponses(context.Context, int) (func() error, error) {
	q.responses.Lock()
	return func() error {
		q.responses.Unlock()
		return nil
	}, nil
}

// holdTimers makes the timers due soon after the last one is set. To predict that time, it sets a
// sample of timers that are due tomorrow.
func (q *queue) holdTimers(ctx context.Context, n int) (func() error, error) {
	const margin = 1.25
	size := q.kind.batchSize(n)
	sample := min(n, size*requesters)

	began := time.Now()
	q.due = began.Add(24 * time.Hour)
	if err := q.add(ctx, sample, size, new(tally)); err != nil {
		return nil, err
	}

	needed := time.Duration(margin * float64(time.Since(began)) * float64(n) / float64(sample))
	q.due = time.Now().Add(min(needed+time.Second, time.Until(q.deadline)))
	return func() error {
		ctxtime.Sleep(ctx, time.Until(q.due))
		return ctx.Err()
	}, nil
}

func (q *queue) holdTriggers(ctx context.Context, _ int) (func() error, error) {
	consumer := wire.DurableTriggers(queuedName)
	if _, err := q.js.PauseConsumer(ctx, wire.StreamTriggers, consumer, time.Now().Add(time.Hour)); err != nil {
		return nil, fmt.Errorf("pause the consumer %s: %w", consumer, err)
	}

	return func() error {
		_, err := q.js.ResumeConsumer(ctx, wire.StreamTriggers, consumer)
		return err
	}, nil
}

// fill queues work until n items wait or limit has passed. It returns the progress at the moment
// from which the backlog only drains.
func (q *queue) fill(ctx context.Context, n int, limit time.Duration) (progress, error) {
	q.deadline = time.Now().Add(limit)
	if q.kind.hold == nil && limit < pauseFrom {
		return q.topUp(ctx, n)
	}
	if q.kind.hold == nil {
		return q.fillPaused(ctx, n)
	}

	release, err := q.kind.hold(q, ctx, n)
	if err != nil {
		return progress{}, err
	}

	filled, err := q.topUp(ctx, n)
	began := time.Now()
	err = errors.Join(err, release())
	filled.at = filled.at.Add(time.Since(began))
	return filled, err
}

// pauseFrom is the time for queueing from which the function is paused meanwhile, because callers hardly
// outrun their sends.
const pauseFrom = 25 * time.Second

// fillPaused is like fill. The replica then has to read the backlog while it works, as after a restart.
func (q *queue) fillPaused(ctx context.Context, n int) (progress, error) {
	if err := q.asAdmin(ctx, "function", "pause", queuedName); err != nil {
		return progress{}, err
	}
	filled, err := q.topUp(ctx, n)
	if err != nil {
		return filled, err
	}
	if err := q.asAdmin(ctx, "function", "resume", queuedName); err != nil {
		return filled, err
	}

	for end := time.Now().Add(stallLimit); time.Now().Before(end) && ctxtime.Sleep(ctx, 100*time.Millisecond); {
		now, err := q.observe(ctx, q.kind.keys)
		if err != nil || now.Count > filled.Count {
			return now, err
		}
	}
	return filled, errors.New("no work has finished since the function was resumed")
}

// topUp replaces the items that finish while it queues, until nearly n are waiting.
func (q *queue) topUp(ctx context.Context, n int) (progress, error) {
	size := q.kind.batchSize(n)
	missing := n

	for {
		if err := q.add(ctx, missing, size, &q.queued); err != nil {
			return progress{}, err
		}

		now, err := q.observe(ctx, q.kind.keys)
		missing = n - (q.queued.Count - now.Count)
		if err != nil || missing <= n/10 || time.Now().After(q.deadline) {
			return now, err
		}

		// Small requests do not outrun the work.
		if q.kind.hold == nil {
			size = maxActions
			missing += missing / 2
		}
	}
}

// errFull means that a stream has refused a message until the end of the fill.
var errFull = errors.New("the stream is full")

// add queues n items in batches, or as many as it can until the deadline, and counts them in accepted.
func (q *queue) add(ctx context.Context, n, size int, accepted *tally) error {
	first := q.next
	q.next += n

	workers, submit := requesters, q.request
	if q.kind.op == "" {
		workers, submit = publishers, q.publish
	}

	var mu sync.Mutex
	return parallel.ForEach((n+size-1)/size, workers, func(i int) error {
		if i >= workers && time.Now().After(q.deadline) {
			return nil
		}

		b := batch{First: first + i*size, Keys: q.kind.keys, Due: q.due.UnixMilli()}
		b.End = min(b.First+size, q.next)
		err := submit(ctx, keyName(i%manyKeys), b)
		if errors.Is(err, errFull) {
			return nil
		}
		if err != nil {
			return err
		}

		mu.Lock()
		defer mu.Unlock()

		accepted.add(b.First, b.End)
		return nil
	})
}

func (q *queue) request(ctx context.Context, key string, b batch) error {
	if q.kind.op == "send" {
		key = "from-" + key
	}

	_, err := callQueued[struct{}](client.WithRequestID(ctx, nuid.Next()), q.queuedFunction, q.kind.op, key, b)
	return err
}

// publish publishes one item as a CloudEvent. It repeats one that is refused, because the stream may grow.
func (q *queue) publish(ctx context.Context, key string, b batch) error {
	const event = `{"specversion":"1.0","source":"/bench","type":"item","id":"%d","data":{"item":%[1]d}}`
	subject := q.kind.subject + "." + key

	ctx, cancel := context.WithDeadline(ctx, q.deadline.Add(stallLimit))
	defer cancel()

	for {
		_, err := q.js.Publish(ctx, subject, fmt.Appendf(nil, event, b.First))
		if err == nil {
			return nil
		}
		if _, isRefused := errors.AsType[*jetstream.APIError](err); !isRefused {
			return fmt.Errorf("publish on %s: %w", subject, err)
		}
		if time.Now().After(q.deadline) {
			return errFull
		}
		ctxtime.Sleep(ctx, busyPause)
	}
}
