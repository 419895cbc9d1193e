package store

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"muster/internal/testing/tier"
	"muster/wire"
)

// slowLog is a bucket whose server handles one write or batch at a time. Like a real server, it still
// stores a write whose sender has timed out.
type slowLog struct {
	*Memory
	perWrite   time.Duration
	replicated bool

	turn            chan struct{}
	writes, expired atomic.Int64
}

func newSlowLog(perWrite time.Duration, replicated bool) *slowLog {
	return &slowLog{Memory: NewMemory("b"), perWrite: perWrite, replicated: replicated, turn: make(chan struct{}, 1)}
}

func (l *slowLog) Replicated() bool { return l.replicated }

func (l *slowLog) Write(ctx context.Context, entries []Entry) (uint64, error) {
	l.writes.Add(1)
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	time.Sleep(l.perWrite)
	revision, err := l.Memory.Write(context.Background(), entries)
	if ctx.Err() != nil {
		l.expired.Add(1)
		return 0, ErrUnacknowledged
	}
	return revision, err
}

func (l *slowLog) Send(e Entry, callback func(uint64, error)) {
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
		defer cancel()
		callback(l.Write(ctx, []Entry{e}))
	}()
}

func appendOne(doc *string, _ uint64) (bool, error) { *doc += "1"; return true, nil }

// Far more callers than the server can serve in time get Busy and no other error. The server stays
// fully used, and only the acknowledged changes are stored.
func TestOverload_ExcessWritesGetBusy(t *testing.T) {
	tier.Slow(t)
	for _, timeout := range []time.Duration{time.Second, 4 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			const perWrite, duration = 10 * time.Millisecond, 20 * time.Second
			log := newSlowLog(perWrite, false)
			s := New(log, textCodec, Config{})
			var stored, busy atomic.Int64
			var callers sync.WaitGroup
			end := time.Now().Add(duration)
			for i := range 512 {
				callers.Go(func() {
					key, acknowledged := "k"+strconv.Itoa(i), 0
					for time.Now().Before(end) {
						ctx, cancel := context.WithTimeout(t.Context(), timeout)
						_, err := s.Update(ctx, key, Origin{}, appendOne)
						cancel()
						if err == nil {
							acknowledged++
						} else if e := wire.AsError(err); e.Code == wire.Busy && e.Details["outcome"] == wire.NotApplied {
							busy.Add(1)
						} else {
							t.Errorf("timeout %v: %v", timeout, err)
							return
						}
					}
					stored.Add(int64(acknowledged))
					if r, err := s.View(t.Context(), key); err != nil || len(*r.Doc) != acknowledged {
						t.Errorf("%s is %q, %v, after %d acknowledged changes", key, *r.Doc, err, acknowledged)
					}
				})
			}
			callers.Wait()
			if capacity := int64(duration / perWrite); stored.Load() < capacity*9/10 || busy.Load() == 0 || log.expired.Load() > 0 {
				t.Errorf("timeout %v: stored %d of %d possible writes; %d got Busy, and %d timed out at the server", timeout, stored.Load(), capacity, busy.Load(), log.expired.Load())
			}
		})
	}
}

// On a cluster, writes to different keys share a batch. One that conflicts is retried, and one whose
// caller has left is dropped. Neither affects the others.
func TestBatch_WritesToDifferentKeysAreIndependent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 12
		log := newSlowLog(5*time.Millisecond, true)
		s := New(log, textCodec, Config{})
		updateAll := func(contextOf func(key int) context.Context) (results [keys]Result[*string], errs [keys]error) {
			var callers sync.WaitGroup
			for i := range keys {
				callers.Go(func() { results[i], errs[i] = s.Update(contextOf(i), "k"+strconv.Itoa(i), Origin{}, appendOne) })
				synctest.Wait()
			}
			callers.Wait()
			time.Sleep(time.Second)
			return results, errs
		}
		updateAll(func(int) context.Context { return t.Context() })
		if n := log.writes.Load(); n != 3 {
			t.Errorf("%d keys took %d writes, want two single ones and a batch", keys, n)
		}

		const conflicting, abandoned = 5, 7
		log.Put("k5", []byte("9"))
		results, errs := updateAll(func(key int) context.Context {
			if key != abandoned {
				return t.Context()
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			t.Cleanup(cancel)
			return ctx
		})
		for i := range keys {
			stored, _ := log.Last(t.Context(), "k"+strconv.Itoa(i))
			want := map[int]string{conflicting: "91", abandoned: "1"}[i]
			if want == "" {
				want = "11"
			}
			if string(stored.Value) != want {
				t.Errorf("k%d is %s, want %s", i, stored.Value, want)
			}
			if i == abandoned {
				if errs[i] == nil || wire.AsError(errs[i]).Details["outcome"] != wire.NotApplied {
					t.Errorf("the abandoned change got %v", errs[i])
				}
			} else if errs[i] != nil || results[i].Revision != stored.Revision {
				t.Errorf("k%d is at revision %d, but its caller got %d, %v", i, stored.Revision, results[i].Revision, errs[i])
			}
		}
	})
}

// JetStream redelivers triggers that were applied if it falls behind with their acknowledgements.
func TestBatch_RepeatedRequestsDoNotStallASlowServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := newSlowLog(70*time.Millisecond, false)
		s := New(log, textCodec, Config{})
		requestAll := func(keys int) {
			var callers sync.WaitGroup
			for i := range keys {
				callers.Go(func() {
					key := "k" + strconv.Itoa(i)
					r, err := s.Update(t.Context(), key, Origin{MemoKey: "_req." + key}, appendOne)
					if err != nil || *r.Doc != "1" {
						t.Errorf("%s: %+v, %v", key, r, err)
					}
				})
			}
			callers.Wait()
		}

		requestAll(150)
		log.writes.Store(0)
		requestAll(200)
		if n := log.writes.Load(); n > 30 {
			t.Errorf("150 repeats and 50 new requests took %d batches", n)
		}
	})
}

// unacknowledgedLog is a bucket that neither stores nor acknowledges writes.
type unacknowledgedLog struct{ *Memory }

func (unacknowledgedLog) Write(ctx context.Context, _ []Entry) (uint64, error) {
	<-ctx.Done()
	return 0, ErrUnacknowledged
}

// Writes that are queued behind unacknowledged ones report an outage as early as those do.
func TestOverload_QueuedWritesReportAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := New(unacknowledgedLog{NewMemory("b")}, textCodec, Config{}), time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var callers sync.WaitGroup
		var unavailable atomic.Int64
		for i := range 500 {
			callers.Go(func() {
				_, err := s.Update(ctx, "k"+strconv.Itoa(i), Origin{}, appendOne)
				if err != nil && wire.AsError(err).Code == wire.Unavailable && time.Since(began) <= 2*time.Second {
					unavailable.Add(1)
				}
			})
		}
		callers.Wait()
		if n := unavailable.Load(); n < 450 { // the others were sent, so their outcome is unknown
			t.Errorf("only %d of 500 writes got Unavailable within 2 s", n)
		}
	})
}
