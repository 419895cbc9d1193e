package store

import (
	"context"
	"errors"
	"slices"
	"time"

	"muster/wire"
)

// commit tries once to commit a group of one key, and waits for nothing itself. It calls done, then or later, with those that lost a
// race and are to be tried again; all others have their outcome.
func (s *Store[D]) commit(key string, group []*waiter[D], done func(lost []*waiter[D])) {
	a := s.atHand(key, group)
	if a == nil {
		go func() { done(s.consult(key, group)) }()
		return
	}
	s.batches.submit(a.entries, func(revision uint64, err error) {
		if err == nil {
			done(s.landed(a, revision, nil))
			return
		}
		go func() { done(s.landed(a, 0, err)) }()
	})
}

// atHand launches a group for which nobody must be asked: its base is known, something changes, and no outcome has to be looked up.
// Otherwise it returns nil and has done nothing.
func (s *Store[D]) atHand(key string, group []*waiter[D]) *attempt[D] {
	base := s.guesses.get(key, s.log.Epoch())
	if base == nil || group[0].decide != nil || base.size > quickSize || s.unreadOn(base).full() || s.codec.Alone && len(group) > 1 {
		return nil
	}
	d := s.draft(base, group)
	if !d.changed || len(d.value) > s.log.MaxValue() || slices.ContainsFunc(d.group, (*waiter[D]).looksUp) {
		return nil
	}
	return s.launch(key, d, time.Now())
}

// quickSize is the largest document that is changed and encoded on a goroutine that serves others too, in bytes.
const quickSize = 16 << 10

// consult commits what takes asking the leader, or waiting for others.
func (s *Store[D]) consult(key string, group []*waiter[D]) []*waiter[D] {
	if s.codec.Alone && len(group) > 1 {
		return s.oneByOne(key, group)
	}
	if !slices.ContainsFunc(group, (*waiter[D]).awaited) {
		return nil // the leader is asked for nobody
	}
	began := time.Now()
	base, fresh, err := s.base(key)
	if err != nil {
		return s.unreadable(group, err)
	}
	reading := time.Since(began) // takes of the same patience as writing
	base = s.awaitReaders(key, base, group)
	d := s.draft(base, group)
	if !d.changed && !fresh && len(d.group) > 0 { // nothing will be written over the guess: the leader must confirm it
		if base, err = s.read(key); err != nil {
			return s.unreadable(d.group, err)
		}
		d = s.draft(base, d.group)
	}
	if !d.changed {
		return s.settle(d)
	}
	return s.write(key, d, time.Now().Add(-reading))
}

// base is the document to change: the guess, or the leader's when there is none.
func (s *Store[D]) base(key string) (base *guess[D], fresh bool, err error) {
	if g := s.guesses.get(key, s.log.Epoch()); g != nil {
		return g, false, nil
	}
	g, err := s.read(key)
	return g, true, err
}

// read reads the document from the leader.
func (s *Store[D]) read(key string) (*guess[D], error) {
	var rev Revision
	var epoch uint64
	err := insist(context.Background(), s.log, func(ctx context.Context) (err error) {
		epoch = s.log.Epoch()
		rev, err = s.log.Last(ctx, key)
		return err
	})
	if err != nil {
		return nil, err
	}
	return s.document(rev, epoch)
}

// unreadable ends a group whose document cannot be read. A retry still finds its first outcome.
func (s *Store[D]) unreadable(group []*waiter[D], err error) []*waiter[D] {
	if wire.AsError(err).Code != wire.CorruptRecord {
		return s.refuse(group, err)
	}
	for _, w := range group {
		w.refusal, w.sameAs = err, nil
	}
	s.atOnce(group, s.finishRefused)
	return nil
}

// refuse ends a group none of which was written.
func (s *Store[D]) refuse(group []*waiter[D], err error) []*waiter[D] {
	for _, w := range group {
		w.finish(Result[D]{}, err)
	}
	return nil
}

// settle ends a group that changes nothing about what the leader holds.
func (s *Store[D]) settle(d draft[D]) []*waiter[D] {
	same := Result[D]{Revision: d.base.revision, Doc: d.base.doc, Time: d.base.time}
	var record []byte
	if slices.ContainsFunc(d.group, (*waiter[D]).memorable) {
		record = s.codec.Encode(d.base.doc)
	}
	s.atOnce(d.group, func(w *waiter[D]) {
		switch {
		case w.refusal != nil:
			s.finishRefused(w)
		case w.from.MemoKey != "":
			r, err := s.remember(w, same, record)
			w.finish(r, err)
		default:
			r := same
			r.Note = w.from.note()
			w.finish(r, nil)
		}
	})
	return nil
}

// write writes a draft over its base, with the memos of the requests that have an id. Patience counts from began.
func (s *Store[D]) write(key string, d draft[D], began time.Time) []*waiter[D] {
	if limit := s.log.MaxValue(); len(d.value) > limit {
		return s.oversize(key, d.group, len(d.value), limit)
	}
	a := s.launch(key, d, began)
	if a == nil {
		return s.rewrite(key, d, began)
	}
	revision, err := s.batches.write(a.entries)
	return s.landed(a, revision, err)
}

// rewrite is write without those who have given up, of a draft of which nothing is stored or ever will be.
func (s *Store[D]) rewrite(key string, d draft[D], began time.Time) []*waiter[D] {
	d.abort()
	if d = s.draft(d.base, d.group); d.changed {
		return s.write(key, d, began)
	}
	var again []*waiter[D] // what is left changes nothing, and the leader has to confirm that
	for _, w := range d.group {
		if w.stage.CompareAndSwap(grouped, waiting) {
			again = append(again, w)
		}
	}
	return again
}

// landed ends a group whose write has come back, as soon as it is known what became of it.
func (s *Store[D]) landed(a *attempt[D], revision uint64, err error) []*waiter[D] {
	if err != nil {
		revision, err = s.pursue(a, err)
	}
	if errors.Is(err, errLapsed) {
		return s.rewrite(a.key, a.draft, a.began)
	}
	if c, lost := errors.AsType[*Conflict](err); lost {
		return s.lose(a.key, a.draft, c.Found)
	}
	if err != nil {
		s.guesses.drop(a.key)
		return s.refuse(a.group, err)
	}
	next := &guess[D]{
		last: revision, revision: revision, doc: a.doc, size: len(a.value),
		time: s.cfg.Now(), writeID: a.writeID, epoch: a.base.epoch, unread: s.ahead(a.base, revision),
	}
	if a.removes() {
		next.revision = 0
	}
	s.guesses.put(a.key, next)
	s.atOnce(a.group, func(w *waiter[D]) {
		if w.refusal != nil { // the base it was judged on was the leader's, as the write has shown
			s.finishRefused(w)
		} else {
			w.finish(Result[D]{Revision: revision, Changed: w.changed, Doc: a.doc, Note: w.from.note()}, nil)
		}
	})
	return nil
}

// oversize ends a group whose document would not fit: one by one, so that only those that make it too large fail.
func (s *Store[D]) oversize(key string, group []*waiter[D], size, limit int) []*waiter[D] {
	if len(group) == 1 {
		group[0].refusal = TooLarge("the record of "+key, size, limit)
		s.finishRefused(group[0])
		return nil
	}
	return s.oneByOne(key, group)
}

// oneByOne commits each of a group by itself.
func (s *Store[D]) oneByOne(key string, group []*waiter[D]) (lost []*waiter[D]) {
	for i := range group {
		lost = append(lost, s.consult(key, group[i:i+1])...)
	}
	return lost
}

// TooLarge is the error for something of size bytes where limit bytes fit.
func TooLarge(what string, size, limit int) *wire.Error {
	return wire.Errorf(wire.TooLarge, "%s would be %d bytes, the limit is %d", what, size, limit).
		With("size", size).With("limit", limit)
}

// lose handles a lost race: retries find their first attempt's outcome, the others try again. found is the revision that the
// conflict named.
func (s *Store[D]) lose(key string, d draft[D], found uint64) (again []*waiter[D]) {
	s.guesses.drop(key)
	s.mu.Lock()
	l := s.lanes[key]
	s.mu.Unlock()
	if l.stuck(d.newestDependency(), found) {
		return s.refuse(d.group, away(s.log, errors.New("every write meets another that is not completed")))
	}
	recalls := func(w *waiter[D]) bool { return w.from.MemoKey != "" && Awaited(w.ctx) } // nothing is read for nobody
	if slices.ContainsFunc(d.group, func(w *waiter[D]) bool { return w.memorable() && recalls(w) }) && !s.isLast(key, found) {
		s.atOnce(d.group, func(w *waiter[D]) {
			if !recalls(w) {
				return
			}
			if r, err := s.recall(w.from); err != nil {
				w.finish(Result[D]{}, err)
			} else if r != nil {
				w.finish(*r, nil)
			}
		})
	}
	for _, w := range d.group {
		if !w.settled && w.release() {
			again = append(again, w)
		}
	}
	return again
}

// isLast tells whether a conflict was over the record: then no memo stood in the way, as they come before it. What is read for
// that is the base of the next attempt.
func (s *Store[D]) isLast(key string, found uint64) bool {
	if found == 0 {
		return false
	}
	g, err := s.read(key)
	return err == nil && g.last == found
}
