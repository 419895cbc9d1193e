package runtime_test

import (
	"fmt"
	"testing"
	"time"

	"muster/runtime/natstest"
)

// The server loses its latest writes and continues. Mirrors and followers go back to the bucket's
// contents, however many writes happened before they reconnect. They report neither an existing key
// as absent nor a lost value as current.
func TestWatchersRecoverFromLostWrites(t *testing.T) {
	for _, writes := range []int{0, 1, 2, 9} {
		t.Run(fmt.Sprintf("%d writes since", writes), func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				n := natstest.Start(t)
				l := newProxiedBus(t, n.URL(), 1)
				m := newMirror(t, l, false)
				m.put(t, "untouched", "1")
				m.put(t, "changed", "before")
				m.awaitValue(t, soon, "changed", "before")
				restore := n.Keep()
				m.put(t, "changed", "lost")
				m.put(t, "lost", "1")
				f := follow(t, l.bus, "changed", nil)
				f.awaitValue(t, limit, "lost")
				m.awaitValue(t, soon, "lost", "1")
				l.proxy.Cut()
				m.awaitStale(t, soon)
				restore(nil)
				for i := range writes {
					m.put(t, "other", fmt.Sprint(i))
				}
				stop := m.forbidValue(t, "changed", "")
				stopLost := m.forbidValue(t, "changed", "lost")
				l.proxy.Heal()
				m.awaitFresh(t, limit)
				for key, want := range map[string]string{"untouched": "1", "changed": "before", "lost": ""} {
					if got := text(m.Mirror, key); got != want {
						t.Errorf("the mirror has %s = %q, the bucket holds %q", key, got, want)
					}
				}
				if writes > 0 {
					m.awaitValue(t, soon, "other", fmt.Sprint(writes-1))
				}
				stop()
				stopLost()
				timeout := 5 * time.Second
				if writes == 0 && natstest.Copies(n.URL(), 1) > 1 { // indistinguishable from a lagging server
					timeout = time.Minute
				}
				f.awaitValue(t, timeout, "before")
			})
		})
	}
}
