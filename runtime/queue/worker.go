package queue

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/internal/syncx"
	"muster/runtime/link"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/runtime/watch"
	"muster/wire"
)

const (
	workerSlots         = 500              // messages per pull; a slot is freed as soon as its message is dispatched
	workerMaxAckPending = 20_000           // unacknowledged messages across all replicas; waiting items are cheap
	panicRetryDelay     = 10 * time.Second // before a step that panicked is retried
	staleRetryDelay     = 30 * time.Second // before an out-of-order, older revision is redelivered
)

// Worker runs a [spec.Worker], a reconcile loop over the records of a bucket, on this replica. A durable
// consumer on the bucket's stream delivers each new revision to one replica. That replica calls the
// worker's Step function until Step has nothing left to do for the revision, and then acknowledges it.
// Between steps it sends heartbeats (in-progress acks) to prevent redelivery. If the replica receives a
// newer revision of the same key, it acknowledges the older one and continues with the newer.
type Worker struct {
	Durable *Durable

	work       spec.Worker
	link       *link.Link
	panics     *atomic.Uint64   // counts the steps that panic
	mu         sync.Mutex       // guards items and item.latest
	items      map[string]*item // the keys in progress
	goroutines sync.WaitGroup
}

// item is a key that this replica is working on. Each item has its own goroutine.
type item struct {
	key    string
	latest delivery      // the newest revision of the key that this replica has received
	wake   chan struct{} // ends the pause between two steps
}

// delivery is one revision of a key, as delivered to this replica.
type delivery struct {
	*Message
	receivedAt time.Duration // by the stall detector's Awake clock, which pauses during stalls
}

// sameRevision also compares timestamps, because a recreated bucket reuses sequence numbers.
func (d delivery) sameRevision(other delivery) bool {
	return d.Seq == other.Seq && d.Stored.Equal(other.Stored)
}

// NewWorker returns a Worker for w. records tracks the state of w's bucket. Each step that panics
// increments panics.
func NewWorker(l *link.Link, records Source, w spec.Worker, panics *atomic.Uint64) *Worker {
	return &Worker{
		work: w, link: l, panics: panics, items: map[string]*item{},
		Durable: NewDurable(l, records, wire.BucketStream(w.Bucket.Name), jetstream.ConsumerConfig{
			Durable:       w.Durable,
			Description:   "hands out records that are not finished; made and owned by muster",
			DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy,
			FilterSubject: w.Bucket.Records(),
			MaxAckPending: workerMaxAckPending,
			AckWait:       w.Handover, // 0 selects the default of 10 s
		}),
	}
}

// Run processes records until ctx is done, and then naks the unfinished ones, so that they are
// redelivered to another replica.
func (w *Worker) Run(ctx context.Context) {
	var p *Puller
	p = NewPuller(w.link, w.Durable, workerSlots, func(m *Message) {
		w.dispatch(ctx, m)
		p.Release() // frees the message's slot
	})
	w.goroutines.Go(func() { w.watchWake(ctx) })
	w.goroutines.Go(func() { w.Durable.Run(ctx) }) // recreates the consumer if it is lost
	p.Run(ctx)
	w.goroutines.Wait()
}

// dispatch starts work on a delivered revision, or passes it to the item that is already working on
// its key. A delete marker needs no work, and is acked at once.
func (w *Worker) dispatch(ctx context.Context, m *Message) {
	if ctx.Err() != nil {
		m.Nak(0) // requeue for another replica
		return
	}
	key := wire.SubjectKey(w.work.Bucket.Name, m.Subject)
	incoming := delivery{m, w.link.Pulse.Awake(time.Now())}
	if deleted, _ := wire.MarkerOf(m.Header); deleted {
		m.Ack()
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch it := w.items[key]; {
	case it == nil:
		it = &item{key: key, latest: incoming, wake: make(chan struct{}, 1)}
		w.items[key] = it
		w.goroutines.Go(func() { w.process(ctx, it) })
	case it.latest.sameRevision(incoming):
		// Redelivered because heartbeats were late. Keep the new delivery, but do not ack the old one:
		// an ack of either delivery would settle both.
		it.latest.Message = m
	case incoming.Seq < it.latest.Seq && incoming.Stored.Before(it.latest.Stored):
		// An older revision. Both sequence and time are compared, because clocks can go back and a
		// recreated bucket restarts its sequence. Requeue the revision and do not ack it: if the
		// server has lost its most recent writes, this may be the newest revision that is left.
		m.Nak(staleRetryDelay)
	default:
		it.latest.Ack()
		it.latest = incoming
		syncx.Signal(it.wake)
	}
}

// current returns the newest revision of an item.
func (w *Worker) current(it *item) delivery {
	w.mu.Lock()
	defer w.mu.Unlock()
	return it.latest
}

// age returns the time since d was received, excluding stalls of this process.
func (w *Worker) age(d delivery) time.Duration {
	return max(w.link.Pulse.Awake(time.Now())-d.receivedAt, 0)
}

// owns reports whether this replica is certain to still own an item. It is false once the last
// heartbeat is too old, as after a stall. The item may then have been redelivered to another
// replica, so this one must stop working on it.
func (w *Worker) owns(it *item) bool { return w.current(it).Owned() }

// abandonIfLost removes an item that this replica may no longer own, and reports whether it did.
func (w *Worker) abandonIfLost(it *item) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if it.latest.Owned() {
		return false
	}
	delete(w.items, it.key)
	return true
}

// process runs steps for a key until its newest revision is finished, the item is returned to the
// queue, or ownership is lost. The attempt count restarts at 0 when the item is woken or a newer
// revision has arrived.
func (w *Worker) process(ctx context.Context, it *item) {
	for attempt := 0; ; attempt++ {
		started := w.current(it)
		// Through While, the step's writes to the store are abandoned once ownership is lost.
		p, panicked := w.step(store.While(ctx, func() bool { return w.owns(it) }), it.key, spec.Attempt{
			Revision: started.Seq, N: attempt, Age: w.age(started), Trace: spec.TraceOf(started.Header[wire.HeaderCETraceparent]),
		})
		if w.abandonIfLost(it) {
			return
		}
		if ctx.Err() != nil {
			w.current(it).Nak(0)
			return
		}
		// The step is done with this revision if it wrote a new one (Changed), has nothing to wait
		// for, or wants to wait in the queue instead of on this replica (Release).
		if p.Changed || p.Wait == 0 || p.Release {
			w.mu.Lock()
			last := it.latest
			if last.sameRevision(started) { // no newer revision arrived during the step
				delete(w.items, it.key)
				w.mu.Unlock()
				if p.Release {
					last.Nak(p.Wait)
				} else {
					last.Ack()
				}
				return
			}
			w.mu.Unlock()
			attempt = -1
			continue
		}
		if !w.pause(ctx, it, p.Wait, panicked) {
			attempt = -1
		}
		if w.abandonIfLost(it) {
			return
		}
	}
}

// step calls the worker's Step function and recovers from a panic. The record that caused the panic
// is persistent, so without recovery it would crash every replica in turn.
func (w *Worker) step(ctx context.Context, key string, a spec.Attempt) (p spec.Progress, panicked bool) {
	if err := store.CatchPanic(func() error { p = w.work.Step(ctx, key, a); return nil }); err != nil {
		w.panics.Add(1)
		w.link.Log.Error("worker step panicked; it will be retried", "consumer", w.work.Durable, "key", key, "revision", a.Revision, "cause", err)
		return spec.Progress{Wait: panicRetryDelay}, true
	}
	return p, false
}

// pause waits between two steps and sends heartbeats for the item. It returns false if the item was
// woken early, and true if the wait is over, ctx is done or ownership is lost. If ignoreWake is
// true, the item cannot be woken.
func (w *Worker) pause(ctx context.Context, it *item, wait time.Duration, ignoreWake bool) bool {
	wake := it.wake
	if ignoreWake {
		wake = nil
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	heartbeats := time.NewTicker(HeartbeatInterval)
	defer heartbeats.Stop()
	for {
		select {
		case <-ctx.Done():
			return true
		case <-timer.C:
			w.current(it).Heartbeat()
			return true
		case <-wake:
			return false
		case <-heartbeats.C:
			if !w.current(it).Heartbeat() {
				return true
			}
		}
	}
}

// watchWake watches the worker's optional Wake bucket, which holds data that steps may be waiting
// for, and wakes all waiting items when a key there is created or changed. Rewriting a key with the
// same value, as a writer does to show that it is alive, wakes the items only if the key's previous
// write was at least wakeAfterSilence ago.
func (w *Worker) watchWake(ctx context.Context) {
	if w.work.Wake.Name == "" {
		return
	}
	type lastWrite struct {
		value string
		at    time.Time
	}
	last := map[string]lastWrite{}
	watch.All(ctx, w.link, w.work.Wake.Name, func(r store.Revision) {
		if w.work.Heard != nil { // optional callback for every revision
			w.work.Heard(r)
		}
		before := last[r.Key]
		if r.Absent() {
			delete(last, r.Key)
			return
		}
		last[r.Key] = lastWrite{string(r.Value), time.Now()}
		if before.value == string(r.Value) && time.Since(before.at) < wakeAfterSilence {
			return
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, it := range w.items {
			syncx.Signal(it.wake)
		}
	})
}

// wakeAfterSilence is the gap between two writes of a key after which even an unchanged value wakes
// the waiting items, because the writer has evidently come back from an outage.
const wakeAfterSilence = 25 * time.Second
