package store

import (
	"errors"
	"sync"
)

// draft is a document with the changes of a group in it.
type draft[D any] struct {
	base    *guess[D]
	group   []*waiter[D] // whose callers wait, and whose changes are in it
	doc     D
	changed bool
	value   []byte // the document encoded, if it is changed
}

// draft applies the changes of those who still wait. Nothing of it is on its way until it is launched.
func (s *Store[D]) draft(base *guess[D], group []*waiter[D]) draft[D] {
	d := draft[D]{base: base, group: make([]*waiter[D], 0, len(group))}
	for _, w := range group {
		if w.awaited() {
			d.group = append(d.group, w)
		}
	}
	switch d.doc, d.changed = s.apply(base, d.group); {
	case d.removes():
		d.doc = s.codec.New()
	case d.changed:
		d.value = s.codec.Encode(d.doc)
	}
	return d
}

func (d draft[D]) removes() bool { return d.changed && d.group[0].verdict.Removed }

// newestDependency is the highest revision that the record, or a key written with it, must follow.
func (d draft[D]) newestDependency() uint64 {
	newest := d.base.last
	for _, e := range d.group[0].verdict.With {
		newest = max(newest, e.Follows)
	}
	return newest
}

// apply applies the group's changes in order to a copy of the base.
func (s *Store[D]) apply(base *guess[D], group []*waiter[D]) (doc D, changed bool) {
	doc = s.codec.Clone(base.doc)
	var byMemo map[string]*waiter[D]
	for _, w := range group {
		w.changed, w.refusal, w.sameAs = false, w.panicked, nil
		if w.panicked != nil {
			continue
		}
		if k := w.from.MemoKey; k != "" {
			if first := byMemo[k]; first != nil {
				if first.from.Digest == w.from.Digest {
					w.sameAs = first
				} else {
					w.refusal = errReused()
				}
				continue
			}
			if byMemo == nil {
				byMemo = map[string]*waiter[D]{}
			}
			byMemo[k] = w
		}
		w.panicked = Try(func() error { w.apply(doc, base); return nil })
		if w.panicked != nil {
			return s.apply(base, group) // the others alone: it may have left the document half changed
		}
		changed = changed || w.changed && w.refusal == nil
	}
	return doc, changed
}

// launch marks a draft as being on its way: who gives up from now on is told that his change may be stored. It is false when
// somebody whose change is in it has given up already.
func (d draft[D]) launch() bool {
	for _, w := range d.group {
		switch {
		case w.writes():
			if !w.launch() {
				d.abort()
				return false
			}
		case w.sameAs != nil && w.sameAs.writes():
			w.launch()
		}
	}
	return true
}

// abort takes that back.
func (d draft[D]) abort() {
	for _, w := range d.group {
		w.stage.CompareAndSwap(sent, grouped)
	}
}

// awaited counts those who wait for their change to be stored, and those who did when it was launched.
func (d draft[D]) awaited() (left, all int) {
	for _, w := range d.group {
		if w.writes() {
			all++
			if w.awaited() {
				left++
			}
		}
	}
	return left, all
}

// errLapsed says that a write was not taken, and that somebody whose change is in it has given up since.
var errLapsed = errors.New("a change that nobody waits for any more")

// atOnce has f end each of a group, all at once where that takes time: what is known of a request with an id is stored. Copies of a
// request are told what the first of them is.
func (s *Store[D]) atOnce(group []*waiter[D], f func(*waiter[D])) {
	var all sync.WaitGroup
	for i, w := range group {
		switch {
		case w.sameAs != nil:
		case w.from.MemoKey == "" || i == len(group)-1:
			f(w)
		default:
			all.Go(func() { f(w) })
		}
	}
	all.Wait()
	for _, w := range group {
		if w.sameAs != nil && w.sameAs.settled {
			w.finish(w.sameAs.result, w.sameAs.err)
		}
	}
}
