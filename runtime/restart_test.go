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

// Callers who repeat what failed, with its id, are done exactly once, whatever the servers go through meanwhile.
func TestStoreGoesOnAfterRestarts(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		a := bucketOf(t, connect(t, node.URL(), 1), testBucket)
		b := bucketOf(t, connect(t, node.URL(), 1), testBucket)
		exactlyOnce(t, [2]store.Log{a, b}, func(int) { node.Restart() })
	})
}

// exactlyOnce has writers on one key, over both logs, while trouble comes twice. Each makes changes until both troubles
// are over; one that failed is repeated, on the other log, until it succeeds.
func exactlyOnce(t *testing.T, logs [2]store.Log, trouble func(round int)) {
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
	// beyond waits until a store shows more than a revision. One that did not get an answer may take a moment to ask again,
	// although the other one has heard already that all is well.
	beyond := func(s *store.Store[tally], revision uint64) (r store.Result[tally]) {
		natstest.Eventually(t, limit, "the writers go on", func() bool {
			var err error
			r, err = s.View(t.Context(), "key")
			return err == nil && r.Revision > revision
		})
		return r
	}
	start := view(t, stores[0], "key").Revision
	for round := range 2 {
		start = beyond(stores[round], start).Revision
		select {
		case <-writing: // the trouble must meet writes in flight
		case <-time.After(limit):
			t.Error("no write succeeds")
		}
		trouble(round)
	}
	close(over)
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}
	doc := beyond(stores[0], start).Doc
	for w, want := range counts {
		if name := fmt.Sprintf("w%d", w); doc[name] != want {
			t.Errorf("%s made %d changes, each acknowledged once; stored are %d", name, want, doc[name])
		}
	}
	wantChain(t, history(t, logs[1], "key"))
}

// untilDone repeats a request until it succeeds, and checks that its outcome is that of a first attempt.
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
