package lanes

import (
	"runtime"
	"sync"
	"time"
)

// Runner runs each turn of a queue on a goroutine of its own. It is safe for concurrent use.
type Runner[T any] struct {
	function string
	run      func(lane string, values []T) Result
	turns    sync.WaitGroup

	mu        sync.Mutex
	queue     *Queue[T]
	timer     *time.Timer
	wakeAt    time.Time // when timer fires; zero if it is not set
	isStopped bool
}

// NewRunner returns a runner for a function's work, which calls run for each turn. A turn that neither finishes
// nor fails an item is repeated at once, so it should pause first.
func NewRunner[T any](function string, limits Limits, run func(lane string, values []T) Result) *Runner[T] {
	return &Runner[T]{function: function, run: run, queue: NewQueue[T](limits)}
}

// Add is [Queue.Add].
func (r *Runner[T]) Add(lane string, item *Item[T], notBefore time.Time) {
	r.update(func() { r.queue.Add(lane, item, notBefore) })
}

// Expedite is [Queue.Expedite].
func (r *Runner[T]) Expedite(isClear func(T) bool) {
	r.update(func() { r.queue.Expedite(isClear) })
}

// Len is [Queue.Len].
func (r *Runner[T]) Len() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.queue.Len()
}

// Has is [Queue.Has].
func (r *Runner[T]) Has(lane string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.queue.Has(lane)
}

// Stop prevents further turns. It does not wait for those that run.
func (r *Runner[T]) Stop() {
	r.update(func() { r.isStopped = true })
}

// Wait returns when no turn runs. Call it after Stop.
func (r *Runner[T]) Wait() { r.turns.Wait() }

// update calls change under the lock, and then starts the turns that have become possible.
func (r *Runner[T]) update(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()

	change()
	if r.isStopped {
		r.setTimer(time.Time{})
		return
	}

	now := time.Now()
	if process.haveCallers(r.function, now) || peers.haveCallers(r.function, now) {
		if until := r.queue.RestUntil(runtime.GOMAXPROCS(0), now); !until.IsZero() {
			r.setTimer(until)
			return
		}
	}

	for {
		turn := r.queue.Next(now)
		if turn == nil {
			break
		}
		r.turns.Go(func() { r.runTurn(turn) })
	}
	r.setTimer(r.queue.WakeAt())
}

func (r *Runner[T]) runTurn(turn *Turn[T]) {
	values := make([]T, len(turn.Items))
	for i, item := range turn.Items {
		values[i] = item.Value
	}

	result := r.run(turn.Lane, values)
	r.update(func() { r.queue.Done(turn, result, time.Now()) })
}

func (r *Runner[T]) setTimer(at time.Time) {
	if at.Equal(r.wakeAt) {
		return
	}
	r.wakeAt = at

	switch {
	case at.IsZero():
		r.timer.Stop()
	case r.timer == nil:
		r.timer = time.AfterFunc(time.Until(at), func() { r.update(func() { r.wakeAt = time.Time{} }) })
	default:
		r.timer.Reset(time.Until(at))
	}
}
