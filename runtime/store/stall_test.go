package store

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"muster/internal/testing/tier"
	"muster/wire"
)

// stallScenario simulates two replicas that share a bucket and can be paused. Its timeouts are a
// second or more, so that each step outlasts any wait inside the store.
type stallScenario struct {
	bucket   *Memory
	replicas [2]*stoppable
	sent     map[string][]time.Time // send times, by request name
	replies  map[string][]string    // replies that arrived before the caller timed out, by request name
	mu       sync.Mutex
}

// stoppable is a replica that can be paused. While it is paused, new requests stay in its queue,
// and requests in progress block when they read the bucket.
type stoppable struct {
	*Memory
	store   *Store[map[string]int]
	mu      sync.Mutex
	resumed *sync.Cond
	paused  bool
	queue   []func()
}

const (
	callerTimeout = time.Second
	ageTolerance  = 300 * time.Millisecond // how much older a request may be than the replica assumes
	longWait      = 3 * time.Second
)

var countCodec = Codec[map[string]int]{
	New: func() map[string]int { return map[string]int{} }, Clone: maps.Clone[map[string]int],
	Decode: func(b []byte) (map[string]int, error) {
		d := map[string]int{}
		for _, name := range strings.Fields(strings.Trim(string(b), `"`)) {
			d[name]++
		}
		return d, nil
	},
	Encode: func(d map[string]int) []byte {
		var all []string
		for _, name := range slices.Sorted(maps.Keys(d)) {
			all = append(all, slices.Repeat([]string{name}, d[name])...)
		}
		return []byte(`"` + strings.Join(all, " ") + `"`)
	},
}

func newStoppable(m *Memory) *stoppable {
	r := &stoppable{Memory: m}
	r.resumed = sync.NewCond(&r.mu)
	r.store = New(Log(r), countCodec, Config{EventType: "test"})
	return r
}

// Last blocks while the replica is paused.
func (r *stoppable) Last(ctx context.Context, key string) (Revision, error) {
	rev, err := r.Memory.Last(ctx, key)
	time.Sleep(time.Millisecond)
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.paused {
		r.resumed.Wait()
	}
	return rev, err
}

// handleQueued handles the queued requests, unless the replica is paused.
func (r *stoppable) handleQueued() {
	r.mu.Lock()
	if r.paused {
		r.mu.Unlock()
		return
	}
	queue := r.queue
	r.queue = nil
	r.mu.Unlock()
	for _, handle := range queue {
		handle()
	}
}

func (r *stoppable) setPaused(paused bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.paused = paused
	r.resumed.Broadcast()
}

// send queues a request at replica number to. The request increments the counter of name, and its
// caller waits for callerTimeout.
func (s *stallScenario) send(name string, to int, id string) {
	r, sent := s.replicas[to], time.Now()
	s.sent[name] = append(s.sent[name], sent)
	from := Origin{}
	if id != "" {
		from = Origin{RequestID: id, MemoKey: wire.IdempotencyKey("set", []string{"k"}, id), Digest: "aa"}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.queue = append(r.queue, func() {
		ctx := While(context.Background(), func() bool { return time.Since(sent) < callerTimeout+ageTolerance })
		change := func(d map[string]int, _ uint64) (bool, error) { d[name]++; return true, nil }
		r.store.UpdateThen(ctx, "k", from, change, func(res Result[map[string]int], err error) {
			if time.Since(sent) > callerTimeout {
				return
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			s.replies[name] = append(s.replies[name], fmt.Sprint(res.Revision, err))
		})
	})
}

// advance lets d pass while the replicas handle their queues.
func (s *stallScenario) advance(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		for _, r := range s.replicas {
			r.handleQueued()
		}
		synctest.Wait()
	}
}

// Two requests go to two replicas. One replica is paused and later resumed, while callers time out
// and retry on the other. In every order of these events, a change is stored only while its caller
// is waiting, and a request with an id is applied once and has one outcome.
func TestStall_EveryOrder(t *testing.T) {
	tier.Slow(t)
	events := []string{"send a", "send b", "pause", "resume", "timeout", "repeat a", "repeat b"}
	orders := 0
	permute(events, func(order []string) {
		at := func(event string) int { return slices.Index(order, event) }
		if at("pause") > at("resume") || at("send a") > at("repeat a") || at("send b") > at("repeat b") {
			return
		}
		orders++
		for _, id := range []string{"", "id"} {
			for _, cached := range []bool{false, true} { // without a cached document, the replica is paused during its read
				synctest.Test(t, func(t *testing.T) { runStallScenario(t, order, id, cached) })
			}
		}
	})
	if orders != 630 {
		t.Errorf("%d orders were tried", orders)
	}
}

func runStallScenario(t *testing.T, order []string, id string, cached bool) {
	s := &stallScenario{bucket: NewMemory("b"), sent: map[string][]time.Time{}, replies: map[string][]string{}}
	for i := range s.replicas {
		s.replicas[i] = newStoppable(s.bucket)
		if cached {
			if _, err := s.replicas[i].store.View(t.Context(), "k"); err != nil {
				t.Fatal(err)
			}
		}
	}
	idOf := func(name string) string {
		if id == "" {
			return ""
		}
		return id + name
	}
	for _, event := range order {
		what, name, _ := strings.Cut(event, " ")
		switch what {
		case "send": // a goes to the replica that gets paused, and b to the other
			s.send(name, int(name[0]-'a'), idOf(name))
			if !cached {
				s.replicas[0].handleQueued() // the request is dequeued immediately
			}
		case "repeat":
			s.send(name, 1-int(name[0]-'a'), idOf(name))
		case "pause":
			s.replicas[0].setPaused(true)
		case "resume":
			s.replicas[0].setPaused(false)
		case "timeout":
			s.advance(longWait)
		}
	}
	s.advance(longWait)
	s.check(t, fmt.Sprintf("%q, id %q, cached %t", order, id, cached))
}

// check verifies that each change was stored while its caller was waiting, that no change was lost,
// and that requests with an id took effect at most once.
func (s *stallScenario) check(t *testing.T, order string) {
	t.Helper()
	before := map[string]int{}
	for at := uint64(0); ; {
		r, err := s.bucket.After(t.Context(), "k", at)
		if err != nil {
			t.Fatal(err)
		}
		if r.Revision == 0 {
			break
		}
		at = r.Revision
		now, _ := countCodec.Decode(r.Value)
		for name, n := range now {
			waited := slices.ContainsFunc(s.sent[name], func(sent time.Time) bool {
				return !r.Time.Before(sent) && r.Time.Sub(sent) <= callerTimeout+ageTolerance
			})
			if n > before[name] && !waited {
				t.Errorf("%s: %s is stored although no caller is waiting", order, name)
			}
		}
		for name, n := range before {
			if now[name] < n {
				t.Errorf("%s: %s is lost", order, name)
			}
		}
		before = now
	}
	if !strings.Contains(order, `id "id"`) {
		return
	}
	for name := range s.sent {
		if replies := slices.Compact(s.replies[name]); before[name] > 1 || len(replies) > 1 {
			t.Errorf("%s: %s took effect %d times, and its callers got %q", order, name, before[name], replies)
		}
	}
}

func permute(rest []string, f func([]string)) {
	var next func(done, rest []string)
	next = func(done, rest []string) {
		if len(rest) == 0 {
			f(done)
		}
		for i := range rest {
			next(append(slices.Clone(done), rest[i]), slices.Delete(slices.Clone(rest), i, i+1))
		}
	}
	next(nil, rest)
}
