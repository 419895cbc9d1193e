package fair

import (
	"cmp"
	"slices"
)

// Route is a function and an origin that it fetches from.
type Route struct{ Function, Origin string }

// Fetches decides which fetches are open. T identifies a fetch.
//
// A route may always have one, which does not count. Any route may open more while less than half of
// the limit is in use. Another quarter is for routes that have only a few. Beyond that, a route needs one
// answer for each, so dead origins cannot take the rest.
type Fetches[T comparable] struct {
	limit   int
	counted int
	arrived uint64
	routes  map[Route]*route[T] // those with an open fetch
	open    map[string]int      // by function
}

type route[T comparable] struct {
	Route
	open    int
	answers int // since the last fetch that got none
	waiting []waitingFetch[T]
}

type waitingFetch[T comparable] struct {
	fetch   T
	arrival uint64
}

// NewFetches returns the state of a node without fetches.
func NewFetches[T comparable](limit int) *Fetches[T] {
	return &Fetches[T]{limit: limit, routes: map[Route]*route[T]{}, open: map[string]int{}}
}

// Usage returns how many open fetches count towards the limit, and how many fetches wait.
func (f *Fetches[T]) Usage() (counted, waiting int) {
	for _, r := range f.routes {
		waiting += len(r.waiting)
	}

	return f.counted, waiting
}

// Add opens a fetch, or else lets it wait until [Fetches.Finish] returns it.
func (f *Fetches[T]) Add(to Route, fetch T) (isOpen bool) {
	r := f.routes[to]
	if r == nil {
		r = &route[T]{Route: to}
		f.routes[to] = r
	}

	if f.admits(r) {
		f.count(r, 1)
		return true
	}

	f.arrived++
	r.waiting = append(r.waiting, waitingFetch[T]{fetch, f.arrived})

	return false
}

// Withdraw removes a fetch that waits. It returns false if the fetch is open by now.
func (f *Fetches[T]) Withdraw(to Route, fetch T) bool {
	r := f.routes[to]
	before := len(r.waiting)
	r.waiting = slices.DeleteFunc(r.waiting, func(w waitingFetch[T]) bool { return w.fetch == fetch })

	return len(r.waiting) < before
}

// Finish ends an open fetch, and returns those that it opens instead.
func (f *Fetches[T]) Finish(to Route, isAnswered bool) (opened []T) {
	finished := f.routes[to]
	if isAnswered {
		// An origin that dies must not have saved up for a burst.
		finished.answers = min(finished.answers+1, 2*finished.open)
	} else {
		finished.answers = 0
	}
	f.count(finished, -1)

	for r := f.next(); r != nil; r = f.next() {
		opened = append(opened, r.waiting[0].fetch)
		r.waiting = r.waiting[1:]
		f.count(r, 1)
	}

	if finished.open == 0 {
		delete(f.routes, to)
	}

	return opened
}

func (f *Fetches[T]) admits(r *route[T]) bool {
	switch {
	case r.open == 0:
		return true
	case r.open <= r.answers:
		return f.counted < f.limit
	case r.open < f.limit/16:
		return f.counted < f.limit*3/4
	}
	return f.counted < f.limit/2
}

// next returns the route whose turn it is, or nil: that with the fewest open fetches, of the function
// with the fewest.
func (f *Fetches[T]) next() (best *route[T]) {
	compare := func(a, b *route[T]) int {
		return cmp.Or(
			cmp.Compare(f.open[a.Function], f.open[b.Function]),
			cmp.Compare(a.open, b.open),
			cmp.Compare(a.waiting[0].arrival, b.waiting[0].arrival),
		)
	}

	for _, r := range f.routes {
		if len(r.waiting) > 0 && f.admits(r) && (best == nil || compare(r, best) < 0) {
			best = r
		}
	}

	return best
}

// count adds n open fetches to r.
func (f *Fetches[T]) count(r *route[T], n int) {
	f.counted -= max(r.open-1, 0)
	r.open += n
	f.counted += max(r.open-1, 0)

	f.open[r.Function] += n
	if f.open[r.Function] == 0 {
		delete(f.open, r.Function)
	}
}
