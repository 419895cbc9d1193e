package store

import (
	"errors"
	"sync"
	"time"
)

// pendingWrite is the result of applying the changes of a group of waiters to one document, before
// the document is stored.
type pendingWrite[D any] struct {
	base    *cachedDoc[D] // the document that the changes were applied to
	group   []*waiter[D]  // the changes whose callers were still waiting
	doc     D             // the resulting document
	changed bool          // whether any change modified or deleted the document
	value   []byte        // doc encoded; nil if it is unchanged or deleted
	removed bool          // the last change that modified the document deleted it
	with    []Entry       // other keys that the changes write
	time    time.Time     // the latest [Decision.Time] of the changes; zero if they have none
	rebuilt bool          // it replaces a write that contained the change of a caller who stopped waiting
}

// prepare applies the changes whose callers are still waiting to a copy of base. It sends nothing.
func (s *Store[D]) prepare(base *cachedDoc[D], group []*waiter[D]) pendingWrite[D] {
	p := pendingWrite[D]{base: base, group: make([]*waiter[D], 0, len(group))}
	for _, w := range group {
		if w.stage.Load() != stageQueued && w.checkActive() { // a queued one was cut from the group
			p.group = append(p.group, w)
		}
	}
	p.doc, p.group, p.changed = s.applyChanges(base, p.group)
	for _, w := range p.group {
		if w.decide != nil && w.modifiesDoc() {
			p.removed, p.with = w.decision.Removed, append(p.with, w.decision.With...)
			p.time = w.decision.Time
		}
	}
	switch p.with = lastOfEachKey(p.with); {
	case p.removed:
		p.doc = s.codec.New()
	case p.changed:
		p.value = s.codec.Encode(p.doc)
	}
	return p
}

// lastOfEachKey drops the entries whose key a later entry writes too.
func lastOfEachKey(entries []Entry) []Entry {
	if len(entries) < 2 {
		return entries
	}
	last := make(map[string]int, len(entries))
	for i, e := range entries {
		last[e.Key] = i
	}
	kept := entries[:0]
	for i, e := range entries {
		if last[e.Key] == i {
			kept = append(kept, e)
		}
	}
	return kept
}

// Limits on the other keys in the write of a group. With the idempotency records of maxGroup
// changes, they stay below the server's limit of 1,000 messages in an atomic batch.
const (
	maxWithEntries = 500
	maxWithBytes   = 4 << 20
)

// tooManyEntries reports whether p's group must be split, because it writes too many other keys.
func (p pendingWrite[D]) tooManyEntries() bool {
	bytes := 0
	for _, e := range p.with {
		bytes += len(e.Value)
	}
	return len(p.group) > 1 && (len(p.with) > maxWithEntries || bytes > maxWithBytes)
}

// newestDependency returns the highest revision that the conditional write expects, over the
// document's key and any additional keys.
func (p pendingWrite[D]) newestDependency() uint64 {
	newest := p.base.last
	for _, e := range p.with {
		newest = max(newest, e.Follows)
	}
	return newest
}

// applyChanges applies the group's changes in order to a copy of base. If several waiters have the
// same request id, only the first is applied. A later one is marked as a duplicate, or rejected if
// its body differs. applied is the part of the group that fitted its time slice.
func (s *Store[D]) applyChanges(base *cachedDoc[D], group []*waiter[D]) (doc D, applied []*waiter[D], changed bool) {
	mayCut := s.codec.Isolated && len(group) > 1 && group[0].queue.slice.begin()
	doc = s.codec.Clone(base.doc)
	changedAt := base.changed
	var byRequest map[string]*waiter[D] // first waiter for each idempotency key
	for i, w := range group {
		if mayCut && i > 0 && time.Since(w.queue.slice.began) > groupTime {
			w.queue.slice.cut(group[i:])
			return doc, group[:i], changed
		}

		w.changed, w.rejection, w.duplicateOf = false, w.panicErr, nil // clear the outcome of any earlier attempt
		if w.panicErr != nil {
			continue
		}
		if k := w.origin.MemoKey; k != "" {
			if first := byRequest[k]; first != nil {
				if first.origin.Digest == w.origin.Digest {
					w.duplicateOf = first
				} else {
					w.rejection = errRequestIDReused()
				}
				continue
			}
			if byRequest == nil {
				byRequest = map[string]*waiter[D]{}
			}
			byRequest[k] = w
		}
		w.panicErr = CatchPanic(func() error { w.apply(doc, base, changedAt); return nil })
		if w.panicErr != nil {
			return s.applyChanges(base, group) // doc may be half modified, so start over without this change
		}
		if w.modifiesDoc() {
			changed = true
			if w.decision.Time.After(changedAt) {
				changedAt = w.decision.Time
			}
		}
	}
	return doc, group, changed
}

// markSent marks the changes in p as in flight. A caller that times out from now on gets an error
// saying that its change may be stored. If a caller whose change modified the document has already
// stopped waiting, markSent undoes the marks and returns false, and p must not be sent.
func (p pendingWrite[D]) markSent() bool {
	for _, w := range p.group {
		switch {
		case w.modifiesDoc():
			if !w.markSent() {
				p.unmarkSent()
				return false
			}
		case w.duplicateOf != nil && w.duplicateOf.modifiesDoc():
			w.markSent()
		}
	}
	return true
}

// unmarkSent reverses markSent.
func (p pendingWrite[D]) unmarkSent() {
	for _, w := range p.group {
		w.stage.CompareAndSwap(stageSent, stageGrouped)
	}
}

// countWriters counts the waiters whose change modified the document. total is the number of such
// waiters, and active is the number whose callers are still waiting.
func (p pendingWrite[D]) countWriters() (active, total int) {
	for _, w := range p.group {
		if w.modifiesDoc() {
			total++
			if w.checkActive() {
				active++
			}
		}
	}
	return active, total
}

// errAbandoned reports that a write was not stored, and that a caller whose change it contains has
// since stopped waiting.
var errAbandoned = errors.New("write contains a change whose caller has stopped waiting")

// finishEach calls f for each waiter in the group except duplicates, which then receive the outcome
// of their original. Waiters with a request id are handled concurrently, because f may have to read
// or write their idempotency records.
func (s *Store[D]) finishEach(group []*waiter[D], f func(*waiter[D])) {
	var wg sync.WaitGroup
	for i, w := range group {
		switch {
		case w.duplicateOf != nil:
		case w.origin.MemoKey == "" || i == len(group)-1:
			f(w)
		default:
			wg.Go(func() { f(w) })
		}
	}
	wg.Wait()
	for _, w := range group {
		if w.duplicateOf != nil && w.duplicateOf.hasOutcome {
			w.finish(w.duplicateOf.result, w.duplicateOf.err)
		}
	}
}
