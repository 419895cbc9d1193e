package store

import (
	"sync"
	"time"

	"muster/runtime/backoff"
)

// maxGroup bounds a group, so that its batch stays under the server's 1,000 messages.
const maxGroup = 400

// lane takes the changes of one key to the log, one group after the other. It lives while there are any.
type lane[D any] struct {
	mu      sync.Mutex
	waiting []*waiter[D]

	// Only the committer uses these.
	losses    int       // races lost in a row
	lostOn    uint64    // the revision that they were lost on
	lostSince time.Time // when the first was lost on that
}

// enqueue adds a waiter to its key's lane, and starts the lane if there was none.
func (s *Store[D]) enqueue(key string, w *waiter[D]) {
	s.mu.Lock()
	l, running := s.lanes[key]
	if !running {
		l = &lane[D]{}
		s.lanes[key] = l
	}
	l.mu.Lock()
	s.mu.Unlock()
	l.waiting = append(l.waiting, w)
	l.mu.Unlock()
	if !running {
		s.run(key, l)
	}
}

// run commits groups until nothing waits. It returns when a write is on its way; its answer goes on.
func (s *Store[D]) run(key string, l *lane[D]) {
	if group := s.next(key, l); group != nil {
		s.commit(key, group, func(lost []*waiter[D]) { s.goOn(key, l, lost) })
	}
}

// goOn goes on after a group: at once, or after a pause with those that lost a race.
func (s *Store[D]) goOn(key string, l *lane[D], lost []*waiter[D]) {
	if len(lost) == 0 {
		l.losses, l.lostSince = 0, time.Time{}
		s.run(key, l)
		return
	}
	l.mu.Lock() // they go on together with what came meanwhile, and before it
	l.waiting = append(lost, l.waiting...)
	l.mu.Unlock()
	l.losses++
	time.AfterFunc(time.Duration(s.cfg.Rand()*float64(pause(l.losses))), func() { s.run(key, l) })
}

// stuck records a lost race and reports whether writes have stopped completing, as on a cluster
// without quorum. on is the newest revision that the write depended on, over all of its keys, and
// found is the revision that the conflict named. A new on or any found proves that another write
// completed: that is contention, however long it lasts.
func (l *lane[D]) stuck(on, found uint64) bool {
	if l.lostSince.IsZero() || l.lostOn != on || found != 0 {
		l.lostOn, l.lostSince = on, time.Now()
		return false
	}
	return time.Since(l.lostSince) > patience
}

// pause is the longest wait after so many races lost in a row. The first is for free: reading again takes as long as the
// winner's next write.
func pause(losses int) time.Duration {
	if losses <= 1 {
		return 0
	}
	return backoff.After(losses-2, time.Millisecond, 20*time.Millisecond)
}

// together takes what goes into one write: who asked for a revision is one, so others wait for the next.
func together[D any](waiting []*waiter[D]) (group, rest []*waiter[D]) {
	group = make([]*waiter[D], 0, min(len(waiting), maxGroup))
	for i, w := range waiting {
		switch {
		case len(group) == maxGroup, len(group) > 0 && (group[0].decide != nil || w.decide != nil):
			return group, append(rest, waiting[i:]...)
		case len(group) > 0 && w.from.By != group[0].from.By:
			rest = append(rest, w)
		case w.take():
			group = append(group, w)
		}
	}
	return group, rest
}

// next takes the group that waits, or ends the lane and returns nil.
func (s *Store[D]) next(key string, l *lane[D]) []*waiter[D] {
	for {
		s.mu.Lock()
		l.mu.Lock()
		if len(l.waiting) == 0 {
			delete(s.lanes, key)
			l.mu.Unlock()
			s.mu.Unlock()
			return nil
		}
		s.mu.Unlock()
		var group []*waiter[D]
		group, l.waiting = together(l.waiting)
		l.mu.Unlock()
		if len(group) > 0 {
			return group
		}
	}
}
