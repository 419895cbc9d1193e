package lanes

import (
	"container/heap"
	"slices"
	"time"
)

var retryDelays = []time.Duration{time.Second, 2 * time.Second, 5 * time.Second, 10 * time.Second, 30 * time.Second}

func retryDelay(earlierFailures int) time.Duration {
	return retryDelays[min(earlierFailures, len(retryDelays)-1)]
}

// retryBudget keeps a large backlog that fails from using the CPU. It allows one retry for each
// retryInterval, and a burst of retryBurst. A retry that succeeds pays for two more, so the backlog drains at
// full speed once its cause is gone.
type retryBudget struct {
	fullAt time.Time
}

const (
	retryInterval = 20 * time.Millisecond
	retryBurst    = 500
)

// allowsAt returns the first time from due on at which the budget allows a retry.
func (b *retryBudget) allowsAt(due time.Time) time.Time {
	if at := b.fullAt.Add(-retryBurst * retryInterval); at.After(due) {
		return at
	}
	return due
}

func (b *retryBudget) take(now time.Time) bool {
	if b.allowsAt(now).After(now) {
		return false
	}
	if b.fullAt.Before(now) {
		b.fullAt = now
	}
	b.fullAt = b.fullAt.Add(retryInterval)
	return true
}

func (b *retryBudget) refund() { b.fullAt = b.fullAt.Add(-2 * retryInterval) }

// timeline holds items until they are due. It implements [heap.Interface].
type timeline[T any] []appointment[T]

type appointment[T any] struct {
	item *Item[T]
	due  time.Time
}

func (t *timeline[T]) add(item *Item[T], due time.Time) { heap.Push(t, appointment[T]{item, due}) }
func (t *timeline[T]) isDue(now time.Time) bool         { return len(*t) > 0 && !(*t)[0].due.After(now) }
func (t *timeline[T]) take() *Item[T]                   { return heap.Pop(t).(*Item[T]) }

// extract removes the items that match, and returns them in the order of their arrival.
func (t *timeline[T]) extract(matches func(T) bool) (items []*Item[T]) {
	*t = slices.DeleteFunc(*t, func(a appointment[T]) bool {
		isMatch := matches(a.item.Value)
		if isMatch {
			items = append(items, a.item)
		}
		return isMatch
	})

	if len(items) > 0 {
		heap.Init(t)
	}
	slices.SortFunc(items, byArrival)
	return items
}

func (t *timeline[T]) Len() int      { return len(*t) }
func (t *timeline[T]) Swap(i, j int) { (*t)[i], (*t)[j] = (*t)[j], (*t)[i] }
func (t *timeline[T]) Push(x any)    { *t = append(*t, x.(appointment[T])) }

func (t *timeline[T]) Less(i, j int) bool {
	a, b := (*t)[i], (*t)[j]
	if a.due.Equal(b.due) {
		return a.item.number < b.item.number
	}
	return a.due.Before(b.due)
}

func (t *timeline[T]) Pop() any {
	last := len(*t) - 1
	item := (*t)[last].item
	(*t)[last] = appointment[T]{}
	*t = (*t)[:last]
	return item
}
