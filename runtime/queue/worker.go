package queue

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/link"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/runtime/watch"
	"muster/wire"
)

const (
	workHands    = 500              // messages asked for at once; those that wait are in no hand
	workPending  = 20_000           // items in hand at once, over all replicas: waiting ones are cheap
	workPanicked = 10 * time.Second // until a step that panicked is tried again
	workOlder    = 30 * time.Second // until an older revision than the one in hand is handed out again
)

// Worker runs a [spec.Worker] on this replica.
type Worker struct {
	Durable *Durable

	work   spec.Worker
	link   *link.Link
	panics *atomic.Uint64
	mu     sync.Mutex
	now    map[string]*item
	all    sync.WaitGroup
}

// item is a key in hand.
type item struct {
	key  string
	last delivered // its newest revision here
	wake chan struct{}
}

// delivered is one revision.
type delivered struct {
	*Message
	came time.Duration // by [pulse.Pulse.Awake]
}

func (d delivered) same(other delivered) bool {
	return d.Seq == other.Seq && d.Stored.Equal(other.Stored)
}

// NewWorker makes one for the records of a bucket. It counts the steps that panic.
func NewWorker(l *link.Link, records Source, w spec.Worker, panics *atomic.Uint64) *Worker {
	return &Worker{
		work: w, link: l, panics: panics, now: map[string]*item{},
		Durable: NewDurable(l, records, wire.BucketStream(w.Bucket.Name), jetstream.ConsumerConfig{
			Durable:       w.Durable,
			Description:   "hands out records that are not finished; made and owned by muster",
			DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy,
			FilterSubject: w.Bucket.Records(),
			MaxAckPending: workPending,
			AckWait:       w.Handover,
		}),
	}
}

// Run works until ctx ends, and then gives back what it has in hand.
func (w *Worker) Run(ctx context.Context) {
	var p *Puller
	p = NewPuller(w.link, w.Durable, workHands, func(m *Message) {
		w.take(ctx, m)
		p.Release()
	})
	w.all.Go(func() { w.watchWake(ctx) })
	w.all.Go(func() { w.Durable.Tend(ctx) })
	p.Run(ctx)
	w.all.Wait()
}

// take puts a revision in hand, in place of an older one of its key.
func (w *Worker) take(ctx context.Context, m *Message) {
	if ctx.Err() != nil {
		m.Again(0)
		return
	}
	key := wire.SubjectKey(w.work.Bucket.Name, m.Subject)
	now := delivered{m, w.link.Pulse.Awake(time.Now())}
	if gone, _ := wire.Marked(m.Header); gone {
		m.Done()
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch it := w.now[key]; {
	case it == nil:
	case it.last.same(now): // again, since signs of life were late; an ack of either delivery would end the other
		it.last.Message = m
		return
	case now.Seq < it.last.Seq && now.Stored.Before(it.last.Stored): // clocks go back, and buckets begin again
		// Nor is it ended: a server that has lost its last seconds may have none that is newer.
		m.Again(workOlder)
		return
	default:
		it.last.Done()
		it.last = now
		it.signal()
		return
	}
	it := &item{key: key, last: now, wake: make(chan struct{}, 1)}
	w.now[key] = it
	w.all.Go(func() { w.run(ctx, it) })
}

// current is an item's newest revision.
func (w *Worker) current(it *item) delivered {
	w.mu.Lock()
	defer w.mu.Unlock()
	return it.last
}

// age is since when a revision is here.
func (w *Worker) age(d delivered) time.Duration {
	return max(w.link.Pulse.Awake(time.Now())-d.came, 0)
}

// holds tells whether an item is surely ours. One that is not is another replica's, or comes again: a process that was stopped must not
// go on with it.
func (w *Worker) holds(it *item) bool { return w.current(it).Held() }

// lost gives an item up that is not surely ours.
func (w *Worker) lost(it *item) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if it.last.Held() {
		return false
	}
	delete(w.now, it.key)
	return true
}

func (it *item) signal() {
	select {
	case it.wake <- struct{}{}:
	default:
	}
}

// run works on a key until it is finished, or its next revision is.
func (w *Worker) run(ctx context.Context, it *item) {
	for attempt := 0; ; attempt++ {
		now := w.current(it)
		p, deaf := w.step(store.While(ctx, func() bool { return w.holds(it) }), it.key, spec.Attempt{
			Revision: now.Seq, N: attempt, Age: w.age(now), Trace: spec.TraceOf(now.Header[wire.HeaderCETraceparent]),
		})
		if w.lost(it) {
			return
		}
		if ctx.Err() != nil {
			w.current(it).Again(0)
			return
		}
		if p.Changed || p.Wait == 0 || p.Release {
			w.mu.Lock()
			last := it.last
			if last.same(now) { // nothing newer came meanwhile
				delete(w.now, it.key)
				w.mu.Unlock()
				if p.Release {
					last.Again(p.Wait)
				} else {
					last.Done()
				}
				return
			}
			w.mu.Unlock()
			attempt = -1
			continue
		}
		if !w.pause(ctx, it, p.Wait, deaf) {
			attempt = -1
		}
		if w.lost(it) {
			return
		}
	}
}

// step makes a step. What made one panic is stored, and would end every replica in turn.
func (w *Worker) step(ctx context.Context, key string, a spec.Attempt) (p spec.Progress, panicked bool) {
	if err := store.Try(func() error { p = w.work.Step(ctx, key, a); return nil }); err != nil {
		w.panics.Add(1)
		w.link.Log.Error("a step panicked, it will be tried again", "consumer", w.work.Durable, "key", key, "revision", a.Revision, "cause", err)
		return spec.Progress{Wait: workPanicked}, true
	}
	return p, false
}

// pause waits, showing that the item is alive; false when it was woken. Nothing wakes one that is deaf.
func (w *Worker) pause(ctx context.Context, it *item, wait time.Duration, deaf bool) bool {
	wake := it.wake
	if deaf {
		wake = nil
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	alive := time.NewTicker(SignOf)
	defer alive.Stop()
	show := func() (held bool) { return w.current(it).Alive() }
	for {
		select {
		case <-ctx.Done():
			return true
		case <-timer.C:
			show()
			return true
		case <-wake:
			return false
		case <-alive.C:
			if !show() {
				return true
			}
		}
	}
}

// watchWake wakes waiting items when something appears or changes in the bucket they wait for. What is only said again
// wakes nobody.
func (w *Worker) watchWake(ctx context.Context) {
	if w.work.Wake.Name == "" {
		return
	}
	type said struct {
		value string
		at    time.Time
	}
	last := map[string]said{}
	watch.All(ctx, w.link, w.work.Wake.Name, func(r store.Revision) {
		if w.work.Heard != nil {
			w.work.Heard(r)
		}
		before := last[r.Key]
		if r.Absent() {
			delete(last, r.Key)
			return
		}
		last[r.Key] = said{string(r.Value), time.Now()}
		if before.value == string(r.Value) && time.Since(before.at) < wakeAgain {
			return
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, it := range w.now {
			it.signal()
		}
	})
}

// wakeAgain is how long something must have been silent for its return to be news.
const wakeAgain = 25 * time.Second
