// Package lanes schedules queued work, so that a backlog of any size drains at a steady rate. Start with
// [Queue], which makes the decisions without I/O or a clock. [Runner] drives a queue with goroutines.
//
// Each item waits in a lane, such as that of its record. The lanes take turns. A turn gets the first items
// of its lane, and a lane has one turn at a time. Nothing has a time limit before its turn begins, so waiting
// wastes no work. An item that fails steps aside until its retry, and holds up only the ordered items of its
// own sender.
package lanes

import (
	"cmp"
	"slices"
	"time"
)

// Item is a unit of work. The caller sets the exported fields before [Queue.Add].
type Item[T any] struct {
	Value   T
	Sender  string
	Ordered bool // it waits until the earlier items of its sender in its lane have finished

	isHeld   bool // it waits for such an item
	failures int32
	number   uint64 // in the order of arrival
	lane     *lane[T]
	next     *Item[T] // in its lane
}

// lane exists while it has unfinished items.
type lane[T any] struct {
	name        string
	first, last *Item[T]
	// aside holds each sender's unfinished items that have lost their place, in the order of arrival.
	aside      map[string][]*Item[T]
	unfinished int
	batch      int  // the size of its next turn
	isActive   bool // it has a turn, or waits for one
}

// Turn is one attempt at the first items of a lane.
type Turn[T any] struct {
	Lane  string
	Items []*Item[T]

	lane *lane[T]
	slot *slot
}

// Result says how a turn has ended. Items that it does not mention keep their places.
type Result struct {
	Finished int           // this many of the first items need no further attempt
	Failed   bool          // the item after those steps aside, and is retried later
	Handlers time.Duration // the part of the turn that its handlers took; 0 if that is unknown
}

// Queue holds the work for one destination. It is not safe for concurrent use.
type Queue[T any] struct {
	window  window
	lanes   map[string]*lane[T]
	ready   []*lane[T]
	delayed timeline[T] // items that were added for a later time
	retries timeline[T]
	budget  retryBudget
	burst   burst
	added   uint64
	size    int
}

// NewQueue returns an empty queue.
func NewQueue[T any](limits Limits) *Queue[T] {
	return &Queue[T]{window: window{Limits: limits}, lanes: map[string]*lane[T]{}}
}

// Len returns the number of unfinished items.
func (q *Queue[T]) Len() int { return q.size }

// Has reports whether a lane has unfinished items.
func (q *Queue[T]) Has(lane string) bool { return q.lanes[lane] != nil }

// Add appends an item to the named lane, or gives it a lane of its own if name is "". notBefore may be zero.
func (q *Queue[T]) Add(name string, item *Item[T], notBefore time.Time) {
	l := q.lanes[name]
	if l == nil {
		l = &lane[T]{name: name, batch: max(q.window.First, 1)}
	}
	if name != "" {
		q.lanes[name] = l
	}

	q.added++
	q.size++
	l.unfinished++
	item.number, item.lane = q.added, l

	if notBefore.IsZero() {
		q.enter(item)
		return
	}
	l.setAside(item)
	q.delayed.add(item, notBefore)
}

// enter puts an item at the end of its lane.
func (q *Queue[T]) enter(item *Item[T]) {
	l := item.lane
	if l.first == nil {
		l.first = item
	} else {
		l.last.next = item
	}
	l.last = item
	q.activate(l)
}

func (q *Queue[T]) activate(l *lane[T]) {
	if !l.isActive && l.first != nil {
		l.isActive = true
		q.ready = append(q.ready, l)
	}
}

// Next returns a turn that may begin now, or nil. The caller must pass it to [Queue.Done].
func (q *Queue[T]) Next(now time.Time) *Turn[T] {
	for q.delayed.isDue(now) {
		q.enter(q.delayed.take())
	}
	for q.retries.isDue(now) && q.budget.take(now) {
		q.enter(q.retries.take())
	}

	for len(q.ready) > 0 && q.window.hasRoom(now) {
		l := q.ready[0]
		q.ready[0] = nil
		q.ready = q.ready[1:]

		if items := l.take(); len(items) > 0 {
			return &Turn[T]{Lane: l.name, Items: items, lane: l, slot: q.window.begin(now)}
		}
		l.isActive = false
	}
	return nil
}

// WakeAt returns when to call [Queue.Next] again after it has returned nil, or zero if only another call
// can create a turn.
func (q *Queue[T]) WakeAt() (at time.Time) {
	consider := func(t time.Time) {
		if !t.IsZero() && (at.IsZero() || t.Before(at)) {
			at = t
		}
	}

	if len(q.delayed) > 0 {
		consider(q.delayed[0].due)
	}
	if len(q.retries) > 0 {
		consider(q.budget.allowsAt(q.retries[0].due))
	}
	if len(q.ready) > 0 {
		consider(q.window.opensAt())
	}
	return at
}

// Done ends a turn.
func (q *Queue[T]) Done(t *Turn[T], r Result, now time.Time) {
	l := t.lane
	finished, rest := t.Items[:r.Finished], t.Items[r.Finished:]
	l.batch = q.window.end(t.slot, r, now)

	if r.Failed {
		failed := rest[0]
		rest = rest[1:]
		l.setAside(failed)
		q.retries.add(failed, now.Add(retryDelay(int(failed.failures))))
		failed.failures++
	}
	l.putBack(rest)

	for _, item := range finished {
		l.forget(item)
		if item.failures > 0 {
			q.budget.refund()
		}
	}
	for _, item := range finished {
		l.release(item.Sender)
	}

	q.size -= len(finished)
	l.unfinished -= len(finished)
	if l.unfinished == 0 {
		delete(q.lanes, l.name)
	}
	l.isActive = false
	q.activate(l)
}

// Expedite ends the wait of the failed items whose obstacle is gone.
func (q *Queue[T]) Expedite(isClear func(T) bool) {
	for _, item := range q.retries.extract(isClear) {
		q.enter(item)
	}
}

// take removes the items for a turn. It holds each ordered item that would overtake an earlier one.
func (l *lane[T]) take() (items []*Item[T]) {
	for l.first != nil && len(items) < l.batch {
		item := l.first
		earlier := l.aside[item.Sender]
		mustWait := item.Ordered && len(earlier) > 0 && earlier[0].number < item.number
		if mustWait && len(items) > 0 { // those may return to the lane, and its release would overtake them
			break
		}

		l.first, item.next = item.next, nil
		item.isHeld = mustWait
		if mustWait {
			l.setAside(item)
		} else {
			items = append(items, item)
		}
	}
	return items
}

// putBack inserts items at the front of the lane.
func (l *lane[T]) putBack(items []*Item[T]) {
	for _, item := range slices.Backward(items) {
		if l.first == nil {
			l.last = item
		}
		item.next, l.first = l.first, item
	}
}

func byArrival[T any](a, b *Item[T]) int { return cmp.Compare(a.number, b.number) }

func (l *lane[T]) setAside(item *Item[T]) {
	if l.aside == nil {
		l.aside = map[string][]*Item[T]{}
	}
	items := l.aside[item.Sender]
	if i, found := slices.BinarySearchFunc(items, item, byArrival); !found {
		l.aside[item.Sender] = slices.Insert(items, i, item)
	}
}

// forget reverses setAside for an item that has finished.
func (l *lane[T]) forget(item *Item[T]) {
	items := l.aside[item.Sender]
	switch i, found := slices.BinarySearchFunc(items, item, byArrival); {
	case found && i == 0: // the usual case, which must not move a long list
		l.aside[item.Sender] = items[1:]
	case found:
		l.aside[item.Sender] = slices.Delete(items, i, i+1)
	}
}

// release returns a sender's held items to the front of the lane, up to the first one that must still wait.
func (l *lane[T]) release(sender string) {
	items := l.aside[sender]
	n := 0
	for n < len(items) && items[n].isHeld {
		n++
	}
	l.putBack(items[:n])

	if n == len(items) {
		delete(l.aside, sender)
	} else {
		l.aside[sender] = items[n:]
	}
}
