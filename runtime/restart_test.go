package runtime_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nuid"
	"golang.org/x/sync/errgroup"

	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

func nuidNext() string { return nuid.Next() }

// A change that is retried with its request id is applied exactly once, across server restarts.
func TestStoreAppliesOnceAcrossRestarts(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		a := bucketOf(t, connect(t, node.URL(), 1), testBucket)
		b := bucketOf(t, connect(t, node.URL(), 1), testBucket)
		exactlyOnce(t, [2]store.Log{a, b}, func(int) { node.Restart() })
	})
}

// exactlyOnce runs concurrent writers on one key while it calls injectFault twice, and checks that
// every change is applied exactly once. A failed change is retried, alternating between the two
// logs, until it succeeds.
func exactlyOnce(t *testing.T, logs [2]store.Log, injectFault func(round int)) {
	t.Helper()
	stores := [2]*store.Store[tally]{newStore(logs[0]), newStore(logs[1])}
	const writers, least = 8, 20
	over, writing := make(chan struct{}), make(chan struct{})
	var all errgroup.Group
	var counts [writers]int
	for w := range writers {
		name := fmt.Sprintf("w%d", w)
		all.Go(func() error {
			for done := false; !done; counts[w]++ {
				from := request("key", fmt.Sprintf("%s-%d", name, counts[w]), "body")
				if err := untilDone(t, stores, w, from, name, counts[w]+1); err != nil {
					return err
				}
				select {
				case <-over:
					done = counts[w] >= least
				case writing <- struct{}{}:
				default:
				}
				if counts[w]%10 == 9 {
					time.Sleep(10 * time.Millisecond) // lets fake time advance
				}
			}
			return nil
		})
	}
	// awaitNewer waits until a store returns a revision above the given one. A store whose request
	// timed out may recover later than the other store.
	awaitNewer := func(s *store.Store[tally], revision uint64) (r store.Result[tally]) {
		natstest.Eventually(t, limit, "the writers make progress", func() bool {
			var err error
			r, err = s.View(t.Context(), "key")
			return err == nil && r.Revision > revision
		})
		return r
	}
	start := view(t, stores[0], "key").Revision
	for round := range 2 {
		start = awaitNewer(stores[round], start).Revision
		select {
		case <-writing: // the fault must hit in-flight writes
		case <-time.After(limit):
			t.Error("no write succeeds")
		}
		injectFault(round)
	}
	close(over)
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}
	doc := awaitNewer(stores[0], start).Doc
	for w, want := range counts {
		if name := fmt.Sprintf("w%d", w); doc[name] != want {
			t.Errorf("%s made %d changes, each acknowledged once, but %d are stored", name, want, doc[name])
		}
	}
	wantChain(t, history(t, logs[1], "key"))
}

// untilDone retries a request until it succeeds, and checks that it was applied only once.
func untilDone(t *testing.T, stores [2]*store.Store[tally], w int, from store.Origin, name string, want int) error {
	ctx, cancel := context.WithTimeout(t.Context(), 2*limit)
	defer cancel()
	for try := 0; ; try++ {
		r, err := stores[(w+try)%2].Update(ctx, "key", from, add(name))
		switch {
		case err == nil && r.Changed && (r.Partial || r.Doc[name] == want):
			return nil
		case err == nil:
			return fmt.Errorf("%s: try %d of request %s gave changed %t, count %d, want %d", name, try, from.RequestID, r.Changed, r.Doc[name], want)
		case !wire.AsError(err).Code.Retryable():
			return fmt.Errorf("%s: %w", name, err)
		case ctx.Err() != nil:
			return fmt.Errorf("%s: no success within %v: %w", name, 2*limit, err)
		}
		time.Sleep(10 * time.Millisecond) // during an outage, updates fail at once
	}
}
