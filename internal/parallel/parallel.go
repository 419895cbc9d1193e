// Package parallel runs a function for many items with bounded concurrency. After an error, [Map]
// cancels the context of the other calls, whereas [ForEach] lets them finish normally.
package parallel

import (
	"context"

	"golang.org/x/sync/errgroup"
)

// MaxReads limits how many reads from NATS one request or background task has in flight.
const MaxReads = 32

// Map calls read for every item, with at most [MaxReads] calls running concurrently, and returns
// the results in the order of items. The first error cancels the context of the other calls,
// including those that have not started. Map waits for all calls, and returns that error together
// with the results.
func Map[T, R any](ctx context.Context, items []T, read func(context.Context, T) (R, error)) ([]R, error) {
	results := make([]R, len(items))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(MaxReads)
	for i, item := range items {
		g.Go(func() (err error) {
			results[i], err = read(ctx, item)
			return err
		})
	}
	return results, g.Wait()
}

// ForEach calls f for every i from 0 to n-1, with at most limit calls running concurrently. It
// waits for all calls and returns the first error.
func ForEach(n, limit int, f func(i int) error) error {
	var g errgroup.Group
	g.SetLimit(limit)
	for i := range n {
		g.Go(func() error { return f(i) })
	}
	return g.Wait()
}
