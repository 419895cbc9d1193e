package budget

import (
	"context"
	"errors"
	"sync"
	"time"

	"muster/internal/custom"
	"muster/internal/fn/budget/fair"
	"muster/internal/fn/core"
	"muster/wire"
)

// Fetches limits the open fetches of all functions on a node.
type Fetches struct {
	mu    sync.Mutex
	state *fair.Fetches[chan struct{}] // a waiting fetch's channel is closed at its turn
}

// NewFetches returns a budget of limit fetches.
func NewFetches(limit int) *Fetches {
	return &Fetches{state: fair.NewFetches[chan struct{}](limit)}
}

// Usage returns how many open fetches count towards the limit, and how many fetches wait.
func (f *Fetches) Usage() (counted, waiting int) {
	f.mu.Lock()
	defer f.mu.Unlock()

	return f.state.Usage()
}

// Wrap returns a fetcher that waits for the function's turn. The wait is added to the context's
// deadline. The error Busy means that nothing was sent.
func (f *Fetches) Wrap(function string, fetch core.Fetcher) core.Fetcher {
	return func(ctx context.Context, id string, request wire.Fetch) (response wire.FetchResponse, err error) {
		origin, err := custom.OriginOf(request.URL)
		if err != nil {
			return response, err
		}

		route := fair.Route{Function: function, Origin: origin}
		waited, err := f.await(ctx, route)
		if err != nil {
			return response, err
		}
		// A proxy in front of a dead origin replies with 5xx, and may take long to do so.
		defer func() { f.finish(route, err == nil && response.Status < 500) }()

		ctx, cancel := extend(ctx, waited)
		defer cancel()

		return fetch(ctx, id, request)
	}
}

func (f *Fetches) await(ctx context.Context, route fair.Route) (waited time.Duration, _ error) {
	turn := make(chan struct{})
	f.mu.Lock()
	isOpen := f.state.Add(route, turn)
	f.mu.Unlock()
	if isOpen {
		return 0, nil
	}

	began := time.Now()
	select {
	case <-turn:
	case <-ctx.Done():
	case <-time.After(core.MaxFetchWait):
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.Withdraw(route, turn) {
		return 0, wire.Errorf(wire.Busy, "the node has too many open fetches to open another to %s; check that the origin answers", route.Origin)
	}

	return time.Since(began), nil
}

func (f *Fetches) finish(route fair.Route, isAnswered bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	for _, turn := range f.state.Finish(route, isAnswered) {
		close(turn)
	}
}

// extend returns a context with a later deadline. Until the parent's deadline, it is cancelled with the
// parent.
func extend(parent context.Context, by time.Duration) (context.Context, context.CancelFunc) {
	deadline, hasDeadline := parent.Deadline()
	if by == 0 || !hasDeadline || parent.Err() != nil {
		return parent, func() {}
	}

	ctx, cancel := context.WithDeadline(context.WithoutCancel(parent), deadline.Add(by))
	stop := context.AfterFunc(parent, func() {
		if errors.Is(parent.Err(), context.Canceled) {
			cancel()
		}
	})

	return ctx, func() {
		stop()
		cancel()
	}
}
