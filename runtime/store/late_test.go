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

// Requests with an id that lost a race ask what became of an earlier attempt, all at once; and not at all where the server says that
// it was the record which somebody else had written.
func TestStore_ALostRaceCostsOneRead(t *testing.T) {
	for _, dumb := range []bool{false, true} {
		log := &slowReads{latency: 10 * time.Millisecond, hideRevision: dumb}
		withCachedStore(t, log, func(t *testing.T, s *Store[*string]) {
			log.rivalBefore = log.writes + 2
			const n = 100
			done := make(chan error, n+1)
			then := func(_ Result[*string], err error) { done <- err }
			s.UpdateThen(t.Context(), "k", Origin{}, appends("1"), then) // the others wait behind it
			for i := range n {
				from := Origin{RequestID: fmt.Sprint(i), Digest: "aa", MemoKey: fmt.Sprint("_memo.", i)}
				s.UpdateThen(t.Context(), "k", from, appends("2"), then)
			}
			began := time.Now()
			for range n + 1 {
				if err := <-done; err != nil {
					t.Error(err)
				}
			}
			if took := time.Since(began); took > 200*time.Millisecond || log.writes < log.rivalBefore {
				t.Errorf("dumb %t: it took %v", dumb, took)
			}
			if got := log.idempotencyReads.Load(); !dumb && got != 0 {
				t.Errorf("%d outcomes were looked for, though the record was in the way", got)
			}
		})
	}
}

// Who gives up while the leader is only asked is told that nothing was changed.
func TestStore_NothingSentIsNothingUnknown(t *testing.T) {
	log := &slowReads{}
	withCachedStore(t, log, func(t *testing.T, s *Store[*string]) {
		log.latency = 500 * time.Millisecond
		for name, change := range map[string]Change[*string]{"a change that changes nothing": changesNothing, "a refused one": func(*string, uint64) (bool, error) {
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

// The leader is asked for nobody.
func TestStore_AGroupWithoutCallersReadsNothing(t *testing.T) {
	log := &slowReads{}
	withCachedStore(t, log, func(t *testing.T, s *Store[*string]) {
		waits := true
		ctx := While(t.Context(), func() bool { return waits })
		_, err := s.Update(ctx, "k", Origin{}, func(*string, uint64) (bool, error) {
			waits = false // the process is stopped, and goes on
			return false, nil
		})
		if outcome(err) != wire.NotApplied || log.reads.Load() != 0 {
			t.Errorf("%v, after %d reads", err, log.reads.Load())
		}
	})
}

// Nor is it for a group that lost a race while its callers gave up, and whose earlier outcomes would be looked for.
func TestStore_ALostRaceOfNobodyReadsNothing(t *testing.T) {
	for _, dumb := range []bool{false, true} {
		log := &slowReads{hideRevision: dumb}
		withCachedStore(t, log, func(t *testing.T, s *Store[*string]) {
			log.rivalBefore = log.writes + 1
			waits := true
			log.Fault(func(op, _ string) error {
				waits = waits && op != "write"
				return nil
			})
			from := Origin{RequestID: "x", Digest: "aa", MemoKey: "_memo.x"}
			_, err := s.Update(While(t.Context(), func() bool { return waits }), "k", from, appends("1"))
			if wire.AsError(err).Code != wire.Contended || log.reads.Load() != 0 || log.idempotencyReads.Load() != 0 {
				t.Errorf("dumb %t: %v, after %d reads of records and %d of outcomes", dumb, err, log.reads.Load(), log.idempotencyReads.Load())
			}
		})
	}
}

// A change whose caller gave up before it could be written is left out of what is written then, whatever kept it: a lost race, or a
// leader that took nothing.
func TestStore_WhatNobodyWaitsForIsNotWritten(t *testing.T) {
	for name, failure := range map[string]error{"a lost race": &Conflict{}, "no leader": errors.New("nobody there")} {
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
					<-hold // the others gather behind it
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
					t.Errorf("%s: it was written", name)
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
				t.Errorf("%s: stored is %q, %v", name, *r.Doc, err)
			}
		})
	}
}

// What is written without a store, too: markers and keys of their own.
func TestAwaited_IsAskedBeforeEveryWrite(t *testing.T) {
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
		t.Errorf("stored is %q", r.Value)
	}
	derived, cancel := context.WithTimeout(gone, time.Hour)
	defer cancel()
	if Awaited(derived) || Awaited(While(derived, func() bool { return true })) || !Awaited(t.Context()) {
		t.Error("a context that is derived does not know")
	}
}
