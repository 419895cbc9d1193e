package queue

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/link"
	"muster/runtime/pulse"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// fakeAcker records the acks and naks of one named message.
type fakeAcker struct {
	acker
	name string
	all  *ackLog
}

type ackLog struct {
	sync.Mutex
	entries []string
}

func (h *fakeAcker) Ack(...nats.AckOpt) error        { return h.record(h.name) }
func (h *fakeAcker) InProgress(...nats.AckOpt) error { return nil }
func (h *fakeAcker) NakWithDelay(time.Duration, ...nats.AckOpt) error {
	return h.record(h.name + " (nak)")
}
func (h *fakeAcker) record(entry string) error {
	h.all.Lock()
	defer h.all.Unlock()
	h.all.entries = append(h.all.entries, entry)
	return nil
}

// deliver passes a revision of rack r1 to the worker.
func deliver(t *testing.T, w *Worker, records Source, name string, revision uint64, stored time.Time, all *ackLog) {
	m := &Message{Subject: wire.KeySubject(wire.BucketRacks, "r1"), Seq: revision, Stored: stored}
	w.dispatch(t.Context(), m.bind(w.link, records, &fakeAcker{name: name, all: all}))
}

// newOfflineWorker returns a worker without a NATS connection.
func newOfflineWorker(log *slog.Logger, step func(context.Context, string, spec.Attempt) spec.Progress) (*Worker, *fakeSource) {
	racks := &fakeSource{}
	return NewWorker(link.New(log, nil), racks, spec.Worker{Bucket: spec.Racks, Durable: "racks", Step: step}, new(atomic.Uint64)), racks
}

// An ack of any delivery settles the revision. When a revision is redelivered, the worker must
// therefore not ack the first delivery, or no replica would resume the work after a restart. It
// must not ack a revision of a deleted bucket either, whose sequence belongs to another revision,
// or an older revision, which may be the newest one left on a server that has lost recent writes.
func TestWorker_RedeliveryAcksNothing(t *testing.T) {
	made := time.Unix(1, 0)
	var done ackLog
	steps, finish := make(chan uint64), make(chan struct{})
	c, bucket := newOfflineWorker(slog.New(slog.DiscardHandler), func(_ context.Context, _ string, a spec.Attempt) spec.Progress {
		steps <- a.Revision
		<-finish
		return spec.Progress{}
	})
	take := func(name string, revision uint64, stored time.Time) {
		deliver(t, c, bucket, name, revision, stored, &done)
	}
	acked := func(want ...string) {
		t.Helper()
		done.Lock()
		defer done.Unlock()
		if !slices.Equal(done.entries, want) {
			t.Errorf("acks are %v, want %v", done.entries, want)
		}
	}
	take("first", 7, made)
	<-steps
	take("first, redelivered", 7, made)
	take("an older revision", 6, made.Add(-time.Second))
	acked("an older revision (nak)")
	take("after a clock was set back", 8, made.Add(-time.Minute))
	acked("an older revision (nak)", "first, redelivered")
	bucket.setCreated(made.Add(time.Second))
	take("from a recreated bucket", 1, made.Add(2*time.Second))
	acked("an older revision (nak)", "first, redelivered")
	finish <- struct{}{}
	if r := <-steps; r != 1 {
		t.Errorf("the worker continues with revision %d", r)
	}
	finish <- struct{}{}
	c.goroutines.Wait()
	acked("an older revision (nak)", "first, redelivered", "from a recreated bucket")
}

// A step that panics is counted, logged with its stack, and retried after a pause.
func TestWorker_RetriesAStepThatPanics(t *testing.T) {
	var log strings.Builder
	c, _ := newOfflineWorker(slog.New(slog.NewTextHandler(&log, nil)), func(_ context.Context, _ string, a spec.Attempt) spec.Progress {
		if a.N == 0 {
			var nothing *spec.Attempt
			_ = nothing.Age
		}
		return spec.Progress{Changed: true}
	})
	panics := c.panics
	if p, _ := c.step(t.Context(), "r1", spec.Attempt{}); p.Changed || p.Wait == 0 || panics.Load() != 1 {
		t.Errorf("got %+v with %d panics", p, panics.Load())
	}
	if logged := log.String(); !strings.Contains(logged, "key=r1") || !strings.Contains(logged, "worker_test.go") {
		t.Errorf("logged %q", logged)
	}
	if p, _ := c.step(t.Context(), "r1", spec.Attempt{N: 1}); !p.Changed || panics.Load() != 1 {
		t.Errorf("the retry returned %+v with %d panics", p, panics.Load())
	}
}

// A replica that was stalled for so long that another replica may own its item abandons the item.
// It neither continues the step nor sends an ack, which would settle the other replica's delivery.
func TestWorker_StalledReplicaAbandonsItsItem(t *testing.T) {
	var done ackLog
	before, on, after := make(chan bool), make(chan struct{}), make(chan bool)
	c, bucket := newOfflineWorker(slog.New(slog.DiscardHandler), func(ctx context.Context, _ string, _ spec.Attempt) spec.Progress {
		stepCtx, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		before <- store.Awaited(stepCtx)
		<-on
		after <- store.Awaited(stepCtx)
		return spec.Progress{}
	})
	stop := func(d time.Duration) { // simulates a stall of length d
		c.mu.Lock()
		defer c.mu.Unlock()
		c.items["r1"].latest.Sign.Add(-int64(d))
	}
	take := func(name string) {
		deliver(t, c, bucket, name, 7, time.Unix(1, 0), &done)
	}
	take("owned by another replica")
	if !<-before {
		t.Error("a new item is not owned")
	}
	stop(AckWait)
	on <- struct{}{}
	if <-after {
		t.Error("the worker continues the step")
	}
	c.goroutines.Wait()
	if len(done.entries) != 0 || len(c.items) != 0 {
		t.Errorf("acks are %v, %d items are in progress", done.entries, len(c.items))
	}
	take("ours")
	<-before
	stop(AckWait)
	take("redelivered")
	on <- struct{}{}
	if !<-after {
		t.Error("a redelivered item is not owned")
	}
	c.goroutines.Wait()
	if !slices.Equal(done.entries, []string{"redelivered"}) {
		t.Errorf("acks are %v", done.entries)
	}
}

// A replica's own stall must not count as the silence of other processes.
func TestWorker_ItemAgeExcludesStalls(t *testing.T) {
	c, _ := newOfflineWorker(slog.New(slog.DiscardHandler), nil)
	clock := &c.link.Pulse
	start := time.Now()
	now := pulse.Uptime(start)
	clock.Beat(now - 10*time.Second)
	d := delivery{receivedAt: clock.Awake(start.Add(-10 * time.Second))}
	for s := range 3 {
		clock.Beat(now - time.Duration(10-s)*time.Second)
	}
	if age := c.age(d); age < 2*time.Second || age > 3*time.Second {
		t.Errorf("during a stall of 8 s, the age is %v", age)
	}
	clock.Beat(now)
	if age := c.age(d); age < 2*time.Second || age > 3*time.Second {
		t.Errorf("after a stall of 8 s, the age is %v", age)
	}
}

// fakeSource is a Source that is always usable and has a settable creation time.
type fakeSource struct{ made atomic.Pointer[time.Time] }

func (r *fakeSource) setCreated(made time.Time) { r.made.Store(&made) }
func (*fakeSource) Usable() error               { return nil }
func (*fakeSource) Look()                       {}
func (r *fakeSource) Made() time.Time {
	if made := r.made.Load(); made != nil {
		return *made
	}
	return time.Time{}
}
