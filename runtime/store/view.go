package store

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"muster/wire"
)

// This file implements linearizable reads of documents. A cached document is returned once the leader
// has confirmed that it is current; one confirmation request covers all keys. A document that is not
// cached or not confirmed is fetched from the leader, with one fetch for all waiting readers of its key.

// viewer is a pending call of [Store.ViewThen].
type viewer[D any] struct {
	key      string
	callback func(Result[D], error)
	stop     func() bool // unregisters the function that fails the read when its context ends
	finished atomic.Bool
}

// View reads the document under key. The result is at least as recent as any result that any replica
// returned before View was called. Its Revision is 0 if the key is absent.
func (s *Store[D]) View(ctx context.Context, key string) (Result[D], error) {
	return wait(func(callback func(Result[D], error)) { s.ViewThen(ctx, key, callback) })
}

// ViewThen is the asynchronous form of [Store.View]. callback runs on a shared goroutine and must
// not block.
func (s *Store[D]) ViewThen(ctx context.Context, key string, callback func(Result[D], error)) {
	v := &viewer[D]{key: key, callback: callback}
	v.stop = afterDone(ctx, func() {
		v.finish(Result[D]{}, wire.Errorf(wire.DeadlineExceeded, "the store did not reply in time").With("outcome", wire.NotApplied))
	})
	if s.cache.get(key, s.log.Epoch()) == nil {
		s.enqueueRead(v)
		return
	}
	s.mu.Lock()
	s.viewers = append(s.viewers, v)
	c := s.newConfirmer()
	s.mu.Unlock()
	if c != nil {
		s.confirm(c)
	}
}

// confirmer is a loop that calls [Log.Confirm] repeatedly, each time for all viewers that are
// waiting. Normally only one runs, because the extra load that a second puts on the leader
// outweighs the shorter wait. A second starts only if the request of the first has taken
// slowConfirm.
type confirmer struct {
	began time.Time // when the current request was sent
}

const (
	maxConfirmers = 2
	slowConfirm   = 50 * time.Millisecond // a request that takes longer may be lost
)

func (c *confirmer) slow() bool { return time.Since(c.began) >= slowConfirm }

// newConfirmer registers a confirmer, which the caller must start with confirm. It returns nil if
// no additional confirmer is needed or allowed. s.mu must be held.
func (s *Store[D]) newConfirmer() *confirmer {
	if len(s.confirmers) == maxConfirmers || slices.ContainsFunc(s.confirmers, func(c *confirmer) bool { return !c.slow() }) {
		return nil
	}
	c := &confirmer{time.Now()}
	s.confirmers = append(s.confirmers, c)
	return c
}

// confirm runs one iteration of c. Viewers whose cached document the leader confirms receive that
// document, and the others fall back to a fetch. c ends when no viewer is waiting or another
// confirmer is making progress.
func (s *Store[D]) confirm(c *confirmer) {
	s.mu.Lock()
	viewers := s.viewers
	otherActive := slices.ContainsFunc(s.confirmers, func(other *confirmer) bool { return other != c && !other.slow() })
	if viewers == nil || otherActive {
		s.confirmers = slices.DeleteFunc(s.confirmers, func(other *confirmer) bool { return other == c })
		s.mu.Unlock()
		return
	}
	s.viewers, c.began = nil, time.Now()
	s.mu.Unlock()
	slowTimer := time.AfterFunc(slowConfirm, s.startBackupConfirmer)
	epoch := s.log.Epoch()
	s.log.Confirm(func(unchanged func(string, uint64) bool) {
		slowTimer.Stop()
		for _, v := range viewers {
			cached := s.cache.get(v.key, epoch)
			// unchanged is nil if the confirmation failed. cached.last is the key's latest revision
			// when it was cached, which may be a tombstone.
			if cached == nil || unchanged == nil || s.log.Epoch() != epoch || !unchanged(v.key, cached.last) {
				s.enqueueRead(v)
				continue
			}
			v.stop()
			v.finish(Result[D]{Revision: cached.revision, Doc: cached.doc, Time: cached.time}, nil)
		}
		go s.confirm(c)
	})
}

// startBackupConfirmer starts another confirmer if viewers are queued behind a slow request.
func (s *Store[D]) startBackupConfirmer() {
	s.mu.Lock()
	var c *confirmer
	if s.viewers != nil {
		c = s.newConfirmer()
	}
	s.mu.Unlock()
	if c != nil {
		s.confirm(c)
	}
}

// enqueueRead queues v for a fetch of its key from the leader. v never joins a fetch that is
// already in flight, whose result could be older than v's call. A key has an entry in s.readQueues,
// possibly empty, for as long as serveReads runs for the key.
func (s *Store[D]) enqueueRead(v *viewer[D]) {
	s.mu.Lock()
	waiting, running := s.readQueues[v.key]
	s.readQueues[v.key] = append(waiting, v)
	s.mu.Unlock()
	if !running {
		go s.serveReads(v.key)
	}
}

// serveReads fetches key repeatedly until no viewer is waiting for it.
func (s *Store[D]) serveReads(key string) {
	for {
		s.mu.Lock()
		viewers := s.readQueues[key]
		s.readQueues[key] = nil
		if viewers == nil {
			delete(s.readQueues, key)
			s.mu.Unlock()
			return
		}
		s.mu.Unlock()
		cached, err := s.read(key)
		result := Result[D]{}
		if err == nil {
			result = Result[D]{Revision: cached.revision, Doc: cached.doc, Time: cached.time}
		}
		for _, v := range viewers {
			v.stop()
			v.finish(result, err)
		}
	}
}

// finish delivers the result, unless v has already received a result or timed out.
func (v *viewer[D]) finish(result Result[D], err error) {
	if v.finished.CompareAndSwap(false, true) {
		deliver(v.callback, result, err)
	}
}
