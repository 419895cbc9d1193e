package host

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/fn/pending"
	"muster/internal/lanes"
	"muster/runtime/backoff"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file schedules timers. Each replica keeps the due times of all timers in memory, but only as
// a hint: to fire a timer, it reads the timer again, and removes it in the same write as the change
// to the record (timer_fire.go).

const (
	// markerTTL is how long other replicas have to notice that a timer is gone.
	markerTTL = time.Minute
	// standbyDelay is how long the other replicas leave a due timer to the preferred writer.
	standbyDelay = 30 * time.Second
	// pageTimeout is how long a load stalls if the registry's consumer is on a server that has died.
	pageTimeout = 2 * time.Second
)

func timerKey(key, name string) string { return custom.TimerPrefix + wire.EscapeKey(key) + "." + name }

// splitTimerKey reverses timerKey.
func splitTimerKey(bucketKey string) (key, name string) {
	key, name, _ = strings.Cut(strings.TrimPrefix(bucketKey, custom.TimerPrefix), ".")
	return core.KeyOf(key), name
}

// timerEntry returns the entry that sets a timer, or removes it if t is nil.
func timerEntry(bucketKey string, t *core.Timer) (store.Entry, error) {
	if t == nil {
		return removal(bucketKey), nil
	}
	value, err := encode("a timer", t)
	return replacement(bucketKey, value), err
}

// replacement returns an entry that erases its key's history, so that nothing reappears when a later
// marker expires.
func replacement(bucketKey string, value []byte) store.Entry {
	return store.Entry{Key: bucketKey, Value: value, Header: map[string][]string{wire.HeaderRollup: {wire.RollupSubject}}, Unconditional: true}
}

// removal returns an entry that removes a key.
func removal(bucketKey string) store.Entry {
	e := replacement(bucketKey, nil)
	e.Header[wire.HeaderKVOperation], e.TTL = []string{wire.KVPurge}, markerTTL
	return e
}

// following returns e on the condition that its key is still at the revision of stored.
func following(stored wire.Revision, e store.Entry) store.Entry {
	e.Follows, e.Unconditional = stored.Revision, false
	return e
}

type timers struct {
	*host
	written chan struct{} // this replica may have written a timer
	changed chan struct{} // the queue has changed
	loaded  atomic.Bool   // the queue has caught up with the bucket since this replica started

	ownWrites pending.OwnWrites
	readTo    atomic.Int64 // when the last revision that was read was stored, in Unix seconds; 0 at the end of the bucket

	// Only loadPage uses these fields.
	pageFailures int       // consecutive requests to the registry that got no timers
	nextPage     time.Time // no request is sent before this time

	// firing holds the timers that are due. Each is the author of its change, and so needs its own write.
	firing      *lanes.Runner[*waiting]
	handlerTime atomic.Int64 // of the latest timer, in nanoseconds

	mu    sync.Mutex
	queue timerQueue
	// lateFiredAt is when another replica last removed a timer that was long overdue.
	lateFiredAt time.Time
	// begun holds the due times of the timers that have left the queue, or are in it for a retry.
	begun   map[string]int64
	firedAt time.Time // when the latest of them ended
}

func newTimers(h *host) *timers {
	t := &timers{host: h, written: make(chan struct{}, 1), changed: make(chan struct{}, 1), begun: map[string]int64{}}
	t.ownWrites.Prefix = custom.TimerPrefix

	limits := lanes.Records
	limits.Batch = 1
	t.firing = lanes.NewRunner(h.def.Name, limits, t.takeTurn)
	return t
}

// count returns the number of timers that have not fired yet.
func (t *timers) count() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.queue.byKey) + t.firing.Len()
}

// follow keeps the queue up to date with the bucket until ctx ends.
func (t *timers) follow(ctx context.Context) {
	f := follower{host: t.host, filter: custom.TimerKeys, wake: t.written, catchUp: t.loadPage, own: &t.ownWrites}
	start, drop := f, t.pause().Drop
	for ctx.Err() == nil {
		if latest := t.pause().Drop; latest != drop { // a purge leaves no markers to follow
			f, drop = start, latest
			t.loaded.Store(false)
			t.ownWrites.Reset()
			t.forgetAll()
		}

		for _, r := range f.next(ctx) {
			r.Key = strings.Clone(r.Key)
			t.update(custom.TimerChangeOf(r))
			f.after = r.Revision
			t.readTo.Store(r.Time.Unix())
		}
		if f.atEnd {
			t.readTo.Store(0)
			t.loaded.Store(true)
			f.catchUp = nil // from now on, a slow registry must not delay a timer
		}
	}
}

// loadPage has the registry read the timers that follow a revision, and returns the last revision
// that it got. It returns 0 if it got none, for any reason: the registry may be down, or too old.
func (t *timers) loadPage(ctx context.Context, after uint64) uint64 {
	if time.Now().Before(t.nextPage) {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	var reply custom.EventPage
	err := t.askRegistry(ctx, custom.EventsSubject(t.def.Name, t.def.Name), custom.EventQuery{TimersAfter: &after}, &reply)
	if err != nil || reply.Timers.Last <= after {
		t.log.Debug("the registry has sent no timers", "after", after, "cause", err)
		t.nextPage = time.Now().Add(backoff.After(t.pageFailures, 250*time.Millisecond, 30*time.Second))
		t.pageFailures++
		return 0
	}
	t.pageFailures = 0
	t.update(reply.Timers.Changes...)
	return reply.Timers.Last
}

func (t *timers) update(changes ...custom.TimerChange) {
	defer signal(t.changed)
	t.mu.Lock()
	defer t.mu.Unlock()

	late := t.now().Add(-standbyDelay / 2).UnixMilli()
	for _, c := range changes {
		if w := t.queue.byKey[c.Key]; w != nil && w.due < late {
			t.lateFiredAt = time.Now()
		}
		delete(t.begun, c.Key)
		if c.Removed {
			t.queue.remove(c.Key)
		} else {
			t.queue.put(&waiting{key: c.Key, due: c.Due})
		}
	}
}

// check keeps a new replica unready until it knows all timers, so that a rolling restart delays none.
func (t *timers) check() spec.Check {
	if t.loaded.Load() {
		return spec.Check{Name: "timers", OK: true}
	}
	return spec.Check{Name: "timers", Detail: "still loading; a timer that is due may fire late"}
}

// run fires the due timers until ctx ends.
func (t *timers) run(ctx context.Context) {
	defer t.scheduler.turns.Go(t.firing.Wait)
	defer t.firing.Stop()

	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.changed:
		case <-pause.C:
		}
		pause.Reset(t.startDue())
	}
}

// startDue moves the due timers to t.firing, and returns how long to wait until the next call.
func (t *timers) startDue() time.Duration {
	maxWait := t.checkPause(2 * pollInterval) // after which this replica may have become the preferred writer
	if t.bucket.Usable() != nil || t.isPaused() {
		return maxWait
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	for horizon := t.horizon(); ; {
		w, wait := t.queue.popDue(horizon, maxWait)
		if w == nil {
			return wait
		}
		if w.failures == 0 {
			t.begun[w.key] = w.due
		}
		key, _ := splitTimerKey(w.key)
		t.firing.Add(key, &lanes.Item[*waiting]{Value: w}, time.Time{})
	}
}

// horizon returns the time up to which this replica fires timers. It needs t.mu.
func (t *timers) horizon() time.Time {
	switch {
	case t.preferred.Load():
		return t.now()
	case time.Since(t.lateFiredAt) < standbyDelay: // the preferred writer is working off a backlog
		return time.UnixMilli(0)
	}
	return t.now().Add(-standbyDelay)
}

func (t *timers) takeTurn(_ string, due []*waiting) lanes.Result {
	switch w := due[0]; {
	case t.putBack(w):
	case t.fire(t.scheduler.turnsCtx, w):
		t.retryLater(w)
		signal(t.changed)
	default:
		t.ended(w)
	}
	return lanes.Result{Finished: 1, Handlers: time.Duration(t.handlerTime.Load())}
}

// putBack returns a timer to the queue if this replica has lost its role, or was paused, while the timer
// waited for its turn. It reports whether it has done so.
func (t *timers) putBack(w *waiting) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	isOwn := t.preferred.Load() || w.due <= t.horizon().UnixMilli()
	if isOwn && !t.isPaused() {
		return false
	}
	if t.queue.byKey[w.key] == nil {
		t.queue.put(w)
	}
	return true
}

// retryLater returns a timer to the queue, unless it has been replaced there.
func (t *timers) retryLater(w *waiting) {
	now := t.now()
	if w.failures == 0 {
		w.failingFrom = now.Unix()
	}
	w.due, w.failures = custom.CeilMilli(now.Add(backoff.After(w.failures, 250*time.Millisecond, 30*time.Second))), w.failures+1
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.queue.byKey[w.key] == nil {
		t.queue.put(w)
	}
}
