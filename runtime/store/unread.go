package store

import (
	"context"
	"time"
)

// Followed is a [Log] whose every revision is read by others, who lose what is overwritten before they read it.
type Followed interface {
	// Taken tells up to which revision everything was read. In another era it counts anew. It must cost next to nothing.
	Taken() (revision, era uint64)
	// LookTaken has Taken brought up to date, at once if a write waits for it, and does not wait itself. What it returns is
	// closed when that is done, or failed.
	LookTaken(urgent bool) <-chan struct{}
}

// How far a key may be ahead of those who read its revisions: a bucket keeps 256 of a key, and must keep those unread.
const (
	maxUnread   = 128
	unreadStep  = 32 // after so many revisions of a key, somebody looks how far the readers are
	unreadPause = 2 * time.Millisecond
)

// unread is how many revisions of one key may not have been read yet. It errs on the high side: what others wrote in between
// is counted by the distance in the bucket. The mark lets it shrink while the key is written all the time: once everything
// up to the mark was read, only what came behind it counts.
type unread struct {
	era   uint64
	last  uint64 // the key's revision
	mark  uint64 // a revision of the key, 0 for none
	held  int    // revisions up to the mark
	since int    // revisions behind the mark
}

// unreadOf is what is unread of a key whose last revision was just read and whose history is not known.
func unreadOf(last, taken, era uint64) unread {
	u := unread{era: era, last: last}
	if last > taken {
		u.mark, u.held = last, int(min(last-taken, maxUnread*2))
	}
	return u
}

// at is what is unread in the light of what was read.
func (u unread) at(taken, era uint64) unread {
	switch {
	case era != u.era:
		return unreadOf(u.last, taken, era)
	case taken >= u.last:
		return unread{era: era, last: u.last}
	case taken >= u.mark:
		u.mark, u.held = 0, 0
	}
	return u
}

// next is what is unread behind another revision, and whether it is time to look how far the readers are.
func (u unread) next(revision uint64) (_ unread, look bool) {
	u.last = revision
	u.since++
	if u.since%unreadStep != 0 {
		return u, false
	}
	if u.held == 0 {
		u.mark, u.held, u.since = revision, u.since, 0
	}
	return u, true
}

func (u unread) full() bool { return u.held+u.since >= maxUnread }

// unreadOn is what is unread now of a document's key; nothing if nobody follows the bucket.
func (s *Store[D]) unreadOn(g *guess[D]) unread {
	if s.followed == nil {
		return unread{}
	}
	taken, era := s.followed.Taken()
	switch {
	case g.unread.last == g.last:
		return g.unread.at(taken, era)
	case g.previous != 0:
		u, _ := unreadOf(g.previous, taken, era).next(g.last)
		return u.at(taken, era)
	}
	return unreadOf(g.last, taken, era)
}

// ahead is what is unread of a key behind a write over base.
func (s *Store[D]) ahead(base *guess[D], revision uint64) unread {
	if s.followed == nil {
		return unread{}
	}
	u, look := s.unreadOn(base).next(revision)
	if look {
		s.followed.LookTaken(false)
	}
	return u
}

// awaitReaders waits until a key may be written over base, or nobody of the group waits any longer. It returns base with what
// it has learnt of what is unread.
func (s *Store[D]) awaitReaders(key string, base *guess[D], group []*waiter[D]) *guess[D] {
	for counted := false; s.unreadOn(base).full(); {
		left := false
		for _, w := range group {
			left = w.awaited() || left
			w.lost.Store(false) // it is no other writer that holds it up now
		}
		if !left {
			break
		}
		<-s.followed.LookTaken(true)
		switch {
		case !s.unreadOn(base).full():
		case counted:
			time.Sleep(unreadPause)
		default:
			base, counted = s.count(key, base), true
		}
	}
	return base
}

// count is base with what is unread of its key. The distance in the bucket may be far more: what others wrote there is of other keys,
// or nothing that is read at all.
func (s *Store[D]) count(key string, base *guess[D]) *guess[D] {
	ctx, cancel := withAttemptTimeout(context.Background(), s.log)
	defer cancel()
	taken, era := s.followed.Taken()
	held := 0
	for at := taken; at < base.last && held < maxUnread; held++ {
		r, err := s.log.After(ctx, key, at)
		if err != nil {
			return base
		}
		if r.Revision == 0 {
			break
		}
		at = r.Revision
	}
	g := *base
	g.unread = unread{era: era, last: base.last, mark: base.last, held: held}
	return &g
}
