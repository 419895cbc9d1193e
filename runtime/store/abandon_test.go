package store

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"muster/wire"
)

// slowReads is a bucket whose reads are delayed. Concurrent reads do not delay each other.
type slowReads struct {
	*Memory
	latency          time.Duration
	reads            atomic.Int64 // reads of documents
	idempotencyReads atomic.Int64
	hideRevision     bool // omit the current revision from conflicts

	writes      int
	rivalBefore int // simulate a competing write just before the write with this number
}

func (l *slowReads) Last(ctx context.Context, key string) (Revision, error) {
	if wire.ValidName(key) {
		l.reads.Add(1)
	} else {
		l.idempotencyReads.Add(1)
	}
	select {
	case <-time.After(l.latency):
	case <-ctx.Done():
		return Revision{}, ctx.Err()
	}
	return l.Memory.Last(ctx, key)
}

func (l *slowReads) Send(e Entry, then func(uint64, error)) {
	go func() {
		time.Sleep(time.Millisecond)
		then(l.Write(context.Background(), []Entry{e}))
	}()
}

func (l *slowReads) Write(ctx context.Context, entries []Entry) (uint64, error) {
	if l.writes++; l.writes == l.rivalBefore {
		l.Put("k", []byte("9"))
	}
	rev, err := l.Memory.Write(ctx, entries)
	if _, lost := errors.AsType[*Conflict](err); lost && l.hideRevision {
		err = &Conflict{}
	}
	return rev, err
}

// withCachedStore runs test in fake time, with a store that has key "k" in its cache.
func withCachedStore(t *testing.T, log *slowReads, test func(t *testing.T, s *Store[*string])) {
	synctest.Test(t, func(t *testing.T) {
		log.Memory = NewMemory("b")
		s := New(Log(log), textCodec, Config{})
		if _, err := s.Update(t.Context(), "k", Origin{}, appends("0")); err != nil {
			t.Fatal(err)
		}
		synctest.Wait() // let the key's queue drain, so that the next change starts a new group
		log.reads.Store(0)
		test(t, s)
		time.Sleep(time.Second) // let outstanding replies arrive
	})
}

func appends(text string) Change[*string] {
	return func(d *string, _ uint64) (bool, error) { *d += text; return true, nil }
}

func changesNothing(*string, uint64) (bool, error) { return false, nil }

func outcome(err error) any { return wire.AsError(err).Details["outcome"] }

// After a conflict, requests with an id look up their idempotency records concurrently. They skip
// that if the server reports that the conflict was on the document.
func TestStore_ConflictCostsOneRoundOfReads(t *testing.T) {
	for _, hideRevision := range []bool{false, true} {
		log := &slowReads{latency: 10 * time.Millisecond, hideRevision: hideRevision}
		withCachedStore(t, log, func(t *testing.T, s *Store[*string]) {
			log.rivalBefore = log.writes + 2
			const n = 100
			done := make(chan error, n+1)
			then := func(_ Result[*string], err error) { done <- err }
			s.UpdateThen(t.Context(), "k", Origin{}, appends("1"), then) // the others queue behind it
			for i := range n {
				from := Origin{RequestID: fmt.Sprint(i), Digest: "aa", MemoKey: fmt.Sprint("_req.", i)}
				s.UpdateThen(t.Context(), "k", from, appends("2"), then)
			}
			began := time.Now()
			for range n + 1 {
				if err := <-done; err != nil {
					t.Error(err)
				}
			}
			if took := time.Since(began); took > 200*time.Millisecond || log.writes < log.rivalBefore {
				t.Errorf("hideRevision %t: the changes took %v", hideRevision, took)
			}
			if got := log.idempotencyReads.Load(); !hideRevision && got != 0 {
				t.Errorf("%d idempotency records were read, although the conflict was on the document", got)
			}
		})
	}
}

// A caller that times out during a read from the leader gets the outcome not_applied.
func TestStore_TimeoutDuringAReadIsNotApplied(t *testing.T) {
	log := &slowReads{}
	withCachedStore(t, log, func(t *testing.T, s *Store[*string]) {
		log.latency = 500 * time.Millisecond
		for name, change := range map[string]Change[*string]{"a no-op": changesNothing, "a rejected change": func(*string, uint64) (bool, error) {
			return true, errors.New("no")
		}} {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			_, err := s.Update(ctx, "k", Origin{}, change)
			cancel()
			if outcome(err) != wire.NotApplied {
				t.Errorf("%s: %v, outcome %v", name, err, outcome(err))
			}
		}
	})
}

// The store does not read from the leader for a group whose callers have all stopped waiting.
func TestStore_AGroupWithoutCallersReadsNothing(t *testing.T) {
	log := &slowReads{}
	withCachedStore(t, log, func(t *testing.T, s *Store[*string]) {
		waits := true
		ctx := While(t.Context(), func() bool { return waits })
		_, err := s.Update(ctx, "k", Origin{}, func(*string, uint64) (bool, error) {
			waits = false // as if the process were suspended past the deadline
			return false, nil
		})
		if outcome(err) != wire.NotApplied || log.reads.Load() != 0 {
			t.Errorf("%v, after %d reads", err, log.reads.Load())
		}
	})
}

// After a conflict, the store reads neither the document nor idempotency records for callers that
// have stopped waiting.
func TestStore_AbandonedConflictReadsNothing(t *testing.T) {
	for _, hideRevision := range []bool{false, true} {
		log := &slowReads{hideRevision: hideRevision}
		withCachedStore(t, log, func(t *testing.T, s *Store[*string]) {
			log.rivalBefore = log.writes + 1
			waits := true
			log.Fault(func(op, _ string) error {
				waits = waits && op != "write"
				return nil
			})
			from := Origin{RequestID: "x", Digest: "aa", MemoKey: "_req.x"}
			_, err := s.Update(While(t.Context(), func() bool { return waits }), "k", from, appends("1"))
			if wire.AsError(err).Code != wire.Contended || log.reads.Load() != 0 || log.idempotencyReads.Load() != 0 {
				t.Errorf("hideRevision %t: %v, after %d reads of records and %d of idempotency records", hideRevision, err, log.reads.Load(), log.idempotencyReads.Load())
			}
		})
	}
}

// A change whose caller has stopped waiting is omitted from the next attempt, whether the previous
// one failed with a conflict or for lack of a leader.
func TestStore_AbandonedChangeIsNotWritten(t *testing.T) {
	for name, failure := range map[string]error{"a conflict": &Conflict{}, "no leader": errors.New("no responders")} {
		log := &slowReads{}
		withCachedStore(t, log, func(t *testing.T, s *Store[*string]) {
			waits, writes := true, 0
			hold := make(chan struct{})
			log.Fault(func(op, _ string) error {
				if op != "write" {
					return nil
				}
				switch writes++; writes {
				case 1:
					<-hold // the others queue behind it
				case 2:
					waits = false
					return failure
				}
				return nil
			})
			done := make(chan error, 3)
			then := func(_ Result[*string], err error) { done <- err }
			s.UpdateThen(t.Context(), "k", Origin{}, appends("1"), then)
			synctest.Wait()
			s.UpdateThen(While(t.Context(), func() bool { return waits }), "k", Origin{}, appends("x"), func(_ Result[*string], err error) {
				if err == nil {
					t.Errorf("%s: the abandoned change was written", name)
				}
				done <- nil
			})
			s.UpdateThen(t.Context(), "k", Origin{}, appends("2"), then)
			close(hold)
			for range 3 {
				if err := <-done; err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
			if r, err := s.View(t.Context(), "k"); err != nil || strings.Contains(*r.Doc, "x") || *r.Doc != "012" {
				t.Errorf("%s: the document is %q, %v", name, *r.Doc, err)
			}
		})
	}
}

// Writes that bypass the queues, such as tombstones and creates, check Awaited too.
func TestAwaited_IsCheckedBeforeEveryWrite(t *testing.T) {
	m := NewMemory("b")
	m.Put("k", []byte("1"))
	s := New(Log(m), textCodec, Config{})
	gone := While(t.Context(), func() bool { return false })
	_, removed := s.RemoveAt(gone, "k", 1, Origin{})
	_, purged := PurgeAt(gone, m, "k", 1)
	_, created := Create(gone, m, "new", []byte("1"))
	_, updated := s.Update(gone, "k", Origin{}, appends("2"))
	for name, err := range map[string]error{"remove": removed, "purge": purged, "create": created, "update": updated} {
		if outcome(err) != wire.NotApplied {
			t.Errorf("%s: %v", name, err)
		}
	}
	if r, _ := m.Last(t.Context(), "k"); string(r.Value) != "1" {
		t.Errorf("the document is %q", r.Value)
	}
	derived, cancel := context.WithTimeout(gone, time.Hour)
	defer cancel()
	if Awaited(derived) || Awaited(While(derived, func() bool { return true })) || !Awaited(t.Context()) {
		t.Error("a derived context does not inherit the condition")
	}
}
