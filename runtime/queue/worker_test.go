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
	return h.record(h.name + " is to come again")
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

// An ack ends a revision whichever delivery of it is acked. So the same one handed out again must not have the first acked while
// it is worked on: nobody would go on with it after a restart. Nor is one of a bucket that is no more: its number is another's. And an
// older one may be the last that a server has which lost its last seconds.
func TestWorker_TheSameRevisionAgainEndsNothing(t *testing.T) {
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
			t.Errorf("acked are %v, want %v", done.entries, want)
		}
	}
	take("first", 7, made)
	<-steps
	take("first again", 7, made)
	take("an older one", 6, made.Add(-time.Second))
	acked("an older one is to come again")
	take("of a clock that was set back", 8, made.Add(-time.Minute))
	acked("an older one is to come again", "first again")
	bucket.setCreated(made.Add(time.Second))
	take("of a bucket made anew", 1, made.Add(2*time.Second))
	acked("an older one is to come again", "first again")
	finish <- struct{}{}
	if r := <-steps; r != 1 {
		t.Errorf("it goes on with revision %d", r)
	}
	finish <- struct{}{}
	c.goroutines.Wait()
	acked("an older one is to come again", "first again", "of a bucket made anew")
}

// A step that panics is counted, logged with where it did, and tried again after a pause.
func TestWorker_AStepThatPanicsIsTriedAgain(t *testing.T) {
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
		t.Errorf("it comes to %+v and counts %d", p, panics.Load())
	}
	if said := log.String(); !strings.Contains(said, "key=r1") || !strings.Contains(said, "worker_test.go") {
		t.Errorf("it says %q", said)
	}
	if p, _ := c.step(t.Context(), "r1", spec.Attempt{N: 1}); !p.Changed || panics.Load() != 1 {
		t.Errorf("then it comes to %+v and counts %d", p, panics.Load())
	}
}

// A replica that was stopped for so long that another one may have its item goes on with nothing: not with the step that it was in,
// and not by an ack, which would end the other's item.
func TestWorker_AStoppedReplicaGoesOnWithNothing(t *testing.T) {
	var done ackLog
	before, on, after := make(chan bool), make(chan struct{}), make(chan bool)
	c, bucket := newOfflineWorker(slog.New(slog.DiscardHandler), func(ctx context.Context, _ string, _ spec.Attempt) spec.Progress {
		look, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		before <- store.Awaited(look)
		<-on
		after <- store.Awaited(look)
		return spec.Progress{}
	})
	stop := func(d time.Duration) { // what a clock shows behind it
		c.mu.Lock()
		defer c.mu.Unlock()
		c.items["r1"].latest.Sign.Add(-int64(d))
	}
	take := func(name string) {
		deliver(t, c, bucket, name, 7, time.Unix(1, 0), &done)
	}
	take("for another by now")
	if !<-before {
		t.Error("a new item is not ours")
	}
	stop(AckWait)
	on <- struct{}{}
	if <-after {
		t.Error("it goes on with a step")
	}
	c.goroutines.Wait()
	if len(done.entries) != 0 || len(c.items) != 0 {
		t.Errorf("acked are %v, %d items are in hand", done.entries, len(c.items))
	}
	take("ours")
	<-before
	stop(AckWait)
	take("ours again")
	on <- struct{}{}
	if !<-after {
		t.Error("an item that comes again is not ours")
	}
	c.goroutines.Wait()
	if !slices.Equal(done.entries, []string{"ours again"}) {
		t.Errorf("acked are %v", done.entries)
	}
}

// What a replica did not hear while it stood still is nobody's silence.
func TestWorker_AnItemsAgeLeavesOutStandstills(t *testing.T) {
	c, _ := newOfflineWorker(slog.New(slog.DiscardHandler), nil)
	clock := &c.link.Pulse
	start := time.Now()
	now := pulse.Uptime(start)
	clock.Beat(now - 10*time.Second)
	came := delivery{receivedAt: clock.Awake(start.Add(-10 * time.Second))}
	for s := range 3 {
		clock.Beat(now - time.Duration(10-s)*time.Second)
	}
	if age := c.age(came); age < 2*time.Second || age > 3*time.Second {
		t.Errorf("while it has stood still for 8 s it counts %v", age)
	}
	clock.Beat(now)
	if age := c.age(came); age < 2*time.Second || age > 3*time.Second {
		t.Errorf("after it has stood still for 8 s it counts %v", age)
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
