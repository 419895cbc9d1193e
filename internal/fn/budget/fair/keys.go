package fair

import (
	"slices"
	"time"
)

// Queue orders the requests that wait for the processes of one function. Turns alternate between the
// request whose key has lately used least time, so that slow keys do not hold up a quick one, and the
// oldest request, so that none starves. The zero value is empty.
type Queue[T any] struct {
	waiting      []queued[T]
	isOldestNext bool

	recent, earlier map[string]time.Duration // the time that each key has used, in two periods
	period          time.Duration            // the sum of recent
}

type queued[T any] struct {
	key     string
	request T
}

// A period ends at either limit.
const (
	periodTime = 30 * time.Second
	periodKeys = 512
)

// Len returns the number of waiting requests.
func (q *Queue[T]) Len() int { return len(q.waiting) }

// Push adds a request.
func (q *Queue[T]) Push(key string, request T) {
	q.waiting = append(q.waiting, queued[T]{key, request})
}

// At returns a request by its index. The oldest has the index 0.
func (q *Queue[T]) At(i int) T { return q.waiting[i].request }

// Remove removes a request by its index, and returns it.
func (q *Queue[T]) Remove(i int) T {
	request := q.At(i)
	q.waiting = slices.Delete(q.waiting, i, i+1)

	return request
}

// Pop removes the request whose turn it is. The queue must not be empty.
func (q *Queue[T]) Pop() T {
	next := 0
	if !q.isOldestNext {
		next = q.lightest()
	}
	q.isOldestNext = next != 0

	return q.Remove(next)
}

func (q *Queue[T]) lightest() (index int) {
	var least time.Duration
	for i, w := range q.waiting {
		used := q.recent[w.key] + q.earlier[w.key]
		if used == 0 {
			return i
		}
		if i == 0 || used < least {
			index, least = i, used
		}
	}

	return index
}

// Charge records that a request for key has held a process for some time.
func (q *Queue[T]) Charge(key string, used time.Duration) {
	if q.recent == nil || q.period >= periodTime || len(q.recent) >= periodKeys {
		q.earlier = q.recent
		q.recent = map[string]time.Duration{}
		q.period = 0
	}

	q.recent[key] += used
	q.period += used
}
