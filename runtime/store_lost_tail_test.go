package runtime_test

import (
	"fmt"
	"testing"
	"time"

	"muster/runtime/natstest"
)

// The server loses the last seconds of its buckets, and goes on. What they hold now is seen by all who remember what they held,
// however much was written until they look: not that a key is gone which is there, nor what is there no more.
func TestBucketThatLostItsEnd(t *testing.T) {
	for _, writes := range []int{0, 1, 2, 9} {
		t.Run(fmt.Sprintf("%d writes since", writes), func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				n := natstest.Start(t)
				l := newProxiedBus(t, n.URL(), 1)
				m := newMirror(t, l, false)
				m.put(t, "untouched", "1")
				m.put(t, "changed", "before")
				m.awaitValue(t, soon, "changed", "before")
				back := n.Keep()
				m.put(t, "changed", "lost")
				m.put(t, "lost", "1")
				f := follow(t, l.bus, "changed", nil)
				f.awaitValue(t, limit, "lost")
				m.awaitValue(t, soon, "lost", "1")
				l.proxy.Cut()
				m.awaitStale(t, soon)
				back(nil)
				for i := range writes {
					m.put(t, "other", fmt.Sprint(i))
				}
				stop := m.forbidValue(t, "changed", "")
				stopLost := m.forbidValue(t, "changed", "lost")
				l.proxy.Heal()
				m.awaitFresh(t, limit)
				for key, want := range map[string]string{"untouched": "1", "changed": "before", "lost": ""} {
					if got := text(m.Mirror, key); got != want {
						t.Errorf("%s is seen to be %q, the bucket holds %q", key, got, want)
					}
				}
				if writes > 0 {
					m.awaitValue(t, soon, "other", fmt.Sprint(writes-1))
				}
				stop()
				stopLost()
				patience := 5 * time.Second
				if writes == 0 && natstest.Copies(n.URL(), 1) > 1 { // nothing tells that from a server that lags behind
					patience = time.Minute
				}
				f.awaitValue(t, patience, "before")
			})
		})
	}
}
