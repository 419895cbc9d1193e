package runtime_test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

// A manually written record may have any header. Mirrors, followers and feeds must not mistake one
// with a Status header for a status message from the server.
func TestStatusHeaderOfARecord_IsNotAServerStatus(t *testing.T) {
	for name, value := range map[string]string{"record": `{"a":1}`, "empty": ""} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				l := newProxiedBus(t, natstest.Start(t).URL(), 1)
				m := newMirror(t, l, true)
				f := follow(t, l.bus, "k", nil)
				f.awaitValue(t, limit, "")
				s := newStore(bucketOf(t, l.bus, testBucket))
				update(t, s, "other", store.Origin{}, set("a", 1))
				for _, status := range []string{"100", "503", "fine"} {
					header := nats.Header{"Status": {status}, "Description": {"Idle Heartbeat"}}
					reply, err := l.operator.RequestMsg(&nats.Msg{Subject: wire.KeySubject(testBucket.Name, "k"), Data: []byte(value), Header: header}, limit)
					if err != nil {
						t.Fatalf("%v, %v", reply, err)
					}
					natstest.Eventually(t, limit, "the mirror and the follower see it", func() bool {
						saw, _ := f.last()
						return saw.Revision.Header != nil && nats.Header(saw.Revision.Header).Get("Status") == status && text(m.Mirror, "k") == value
					})
					if once, err := l.bus.Last(within(t), testBucket.Name, "k"); err != nil || string(once.Value) != value {
						t.Errorf("read once: %q, %v", once.Value, err)
					}
					for range 20 { // some of these views run while the feed is active
						view(t, s, "other")
					}
				}
				if _, why := m.Stale(time.Now()); why != nil || f.wasDisconnected() {
					t.Errorf("the mirror is stale or the follower was disconnected: %v", why)
				}
			})
		})
	}
}
