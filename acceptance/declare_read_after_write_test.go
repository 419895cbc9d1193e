package acceptance

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/network"
	"muster/runtime/natstest"
)

func TestReadAfterWrite(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := startReplicaPair(t, s.URL(), s.URL())
		checkReadAfterWrite(t, []string{s.URL()}, a, b, nil)
	})
}

// checkReadAfterWrite has 24 callers set through a and immediately view through b: half of them on
// their own hives, half on a shared one. If disturb is given, it is called three times meanwhile.
// In real time a request may fail with a retryable error.
func checkReadAfterWrite(t *testing.T, urls []string, a, b *replica, disturb func()) {
	const callers, viewsPerPhase = 24, 400
	conns := make([]*nats.Conn, len(urls))
	for i, url := range urls {
		conns[i] = connectCaller(t, url, a, b)
	}
	var acknowledged atomic.Uint64 // of the shared hive
	var views atomic.Int64
	var lastView atomic.Int64 // the callers stop after this many views
	lastView.Store(viewsPerPhase)
	if disturb != nil {
		lastView.Store(math.MaxInt64)
	}
	errs := make(chan error, callers)
	end := time.Now().Add(2 * recoveryLimit)
	keepGoing := func() bool {
		return views.Load() < lastView.Load() && len(errs) == 0 && !t.Failed() && time.Now().Before(end)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range callers {
		nc := conns[i%len(conns)]
		wg.Go(func() {
			hive, agent := fmt.Sprintf("own%d", i), "a"
			if i%2 == 0 {
				hive, agent = "shared", fmt.Sprintf("a%d", i)
			}
			for n := 0; keepGoing(); n++ {
				st := []string{"up", "paused"}[n%2]
				set, err := requestWithRetry(nc, startLimit, a.subject("set."+hive+"."+agent), stateBody(st))
				if err == nil && set.failure != nil && set.failure.Retryable && !network.Replaced() {
					<-time.After(20 * time.Millisecond) // back off before the retry
					continue
				}
				if err != nil || set.failure != nil {
					errs <- fmt.Errorf("set: %w: %s", err, set.raw)
					return
				}
				least := set.decl.Revision
				if hive == "shared" {
					least = raise(&acknowledged, least)
				}
				view, err := requestWithRetry(nc, startLimit, b.subject("view."+hive), "")
				if err == nil && view.failure != nil && view.failure.Retryable && !network.Replaced() {
					<-time.After(20 * time.Millisecond) // back off before the retry
					continue
				}
				if err != nil || view.failure != nil {
					errs <- fmt.Errorf("view: %w: %s", err, view.raw)
					return
				}
				views.Add(1)
				if got := string(view.decl.Agents[agent].State); view.decl.Revision < least || got != st {
					errs <- fmt.Errorf("%s: set %s acknowledged at revision %d, then viewed %s at %d", hive, st, least, got, view.decl.Revision)
					return
				}
			}
		})
	}
	if disturb != nil {
		for range 3 {
			seen := views.Load()
			natstest.Eventually(t, recoveryLimit, "views continue", func() bool { return views.Load() > seen+viewsPerPhase || !keepGoing() })
			disturb()
		}
		lastView.Store(views.Load() + viewsPerPhase)
	}
	wg.Wait()
	close(errs)
	for err := range errs {
		t.Error(err)
	}
	if views.Load() < lastView.Load() {
		t.Errorf("only %d of %d views were answered", views.Load(), lastView.Load())
	}
}

// raise sets v to at least n and returns the new value.
func raise(v *atomic.Uint64, n uint64) uint64 {
	for {
		old := v.Load()
		if old >= n {
			return old
		}
		if v.CompareAndSwap(old, n) {
			return n
		}
	}
}
