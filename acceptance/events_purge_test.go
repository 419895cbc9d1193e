package acceptance

import (
	"testing"

	"muster/runtime/natstest"
	"muster/wire"
)

// A direct purge is an event, and later changes of other hives still produce events.
func TestEventsGoOnAfterAPurgeByHand(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		r := startReplica(t, s.URL(), "declareA")
		nc := natstest.Connect(t, s.URL())
		kv, received := wantedBucket(t, nc), watchEvents(t, s.URL())
		for _, write := range []func(){ // the purged hive is left alone, or is rewritten immediately
			func() {},
			func() { kv.put("h1", `{"agents":{"a":{"state":"up"}}}`) },
		} {
			mustRequest(t, nc, r.subject("set.h1.a"), stateBody("paused")).mustSucceed(t)
			kv.remove("h1", true)
			write()
			received.waitRevision(wire.EventSubject("hive", "h2"), mustRequest(t, nc, r.subject("set.h2.a"), stateBody("up")).mustSucceed(t).Revision)
			received.waitRevision(wire.EventSubject("hive", "h1"), kv.lastMessage("h1").Sequence)
			mustRequest(t, nc, r.subject("set.h2.a"), stateBody("offline")).mustSucceed(t)
		}
		if value, _ := kv.value("h1"); value != `{"agents":{"a":{"state":"up"}}}` {
			t.Errorf("h1 holds %s", value)
		}
	})
}
