package acceptance

import (
	"testing"

	"muster/runtime/natstest"
	"muster/wire"
)

// A purge by hand is an event, and what other hives are told after it becomes events, too.
func TestEventsGoOnAfterAPurgeByHand(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		r := startReplica(t, s.URL(), "declareA")
		nc := natstest.Connect(t, s.URL())
		kv, heard := wantedBucket(t, nc), watchEvents(t, s.URL())
		for _, write := range []func(){ // a purged hive stays as it is, or somebody writes to it at once
			func() {},
			func() { kv.put("h1", `{"agents":{"a":{"state":"up"}}}`) },
		} {
			mustRequest(t, nc, r.subject("set.h1.a"), stateBody("paused")).mustSucceed(t)
			kv.remove("h1", true)
			write()
			heard.waitRevision(wire.EventSubject("hive", "h2"), mustRequest(t, nc, r.subject("set.h2.a"), stateBody("up")).mustSucceed(t).Revision)
			heard.waitRevision(wire.EventSubject("hive", "h1"), kv.lastMessage("h1").Sequence)
			mustRequest(t, nc, r.subject("set.h2.a"), stateBody("offline")).mustSucceed(t)
		}
		if value, _ := kv.value("h1"); value != `{"agents":{"a":{"state":"up"}}}` {
			t.Errorf("h1 holds %s", value)
		}
	})
}
