package acceptance

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"muster/runtime/natstest"
	"muster/wire"
)

// A retry gets its first outcome and changes nothing, even after direct writes to the hive's
// record.
func TestRetryAcrossDirectWrites(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := startReplicaPair(t, s.URL(), s.URL())
		nc := connectCaller(t, s.URL(), a, b)
		kv := wantedBucket(t, nc)
		n := 0
		for _, op := range []struct{ ids, body, other string }{
			{"set.%s.a", stateBody("up"), stateBody("paused")},
			{"create.%s.new", stateBody("up"), stateBody("paused")},
			{"create.%s.z", stateBody("up"), stateBody("paused")}, // changes nothing: the agent exists
			{"apply.%s", `{"agents":{"a":{"state":"up"},"b":{"state":"offline"}}}`, `{"agents":{"a":{"state":"up"}}}`},
			{"set.%s.a", `{"state":"up","reply":"brief"}`, `{"state":"up"}`},
		} {
			for what, byHand := range map[string]func(string) uint64{
				"put":    func(hive string) uint64 { return kv.put(hive, `{"agents":{"a":{"state":"destroyed"}}}`) },
				"broken": func(hive string) uint64 { return kv.put(hive, "not json") },
				"delete": func(hive string) uint64 { return kv.remove(hive, false) },
				"purge":  func(hive string) uint64 { return kv.remove(hive, true) },
			} {
				n++
				hive := fmt.Sprintf("h%d", n)
				subject := fmt.Sprintf(op.ids, hive)
				mustRequest(t, nc, a.subject("set."+hive+".z"), stateBody("offline")).mustSucceed(t)
				first := mustRequest(t, nc, a.subject(subject), op.body, "Muster-Request-Id", "one")
				first.mustSucceed(t)
				rev := byHand(hive)
				for _, r := range []*replica{a, b} {
					again := mustRequest(t, nc, r.subject(subject), op.body, "Muster-Request-Id", "one")
					if !bytes.Equal(again.raw, first.raw) {
						t.Errorf("%s %s, %s by hand, retried at %s: %s, was %s", op.ids, op.body, what, r.name, again.raw, first.raw)
					}
					mustRequest(t, nc, r.subject(subject), op.other, "Muster-Request-Id", "one").mustFailWith(t, wire.RequestIDReused)
				}
				if last := kv.lastMessage(hive).Sequence; last != rev {
					t.Errorf("%s, %s by hand at %d: a retry wrote revision %d", op.ids, what, rev, last)
				}
			}
		}
		// An equivalent body is the same request, another subject is another request, and a failed
		// request is evaluated again.
		mustRequest(t, nc, a.subject("set.h1.a"), `{"state":"up","reply":"brief"}`, "Muster-Request-Id", "form")
		kv.put("h1", `{"agents":{}}`)
		first := mustRequest(t, nc, a.subject("set.h1.a"), `{"state":"up","reply":"brief"}`, "Muster-Request-Id", "form2").mustSucceed(t)
		again := mustRequest(t, nc, b.subject("set.h1.a"), " {\n \"reply\":\"brief\", \"st\\u0061te\":\"up\" } ", "Muster-Request-Id", "form2").mustSucceed(t)
		if again.Revision != first.Revision || !again.Changed {
			t.Errorf("another form of the same body: %+v, was %+v", again, first)
		}
		if other := mustRequest(t, nc, b.subject("set.h1.b"), stateBody("paused"), "Muster-Request-Id", "form2").mustSucceed(t); other.Revision <= first.Revision {
			t.Errorf("the same id on another subject got %+v", other)
		}
		e := mustRequest(t, nc, a.subject("set.h1.a"), `{"state":"paused","if_revision":1}`, "Muster-Request-Id", "failed").mustFailWith(t, wire.RevisionMismatch)
		if e.RequestID != "failed" {
			t.Errorf("request_id %q", e.RequestID)
		}
		body := fmt.Sprintf(`{"state":"paused","if_revision":%d}`, intDetail(e, "revision"))
		mustRequest(t, nc, b.subject("set.h1.a"), body, "Muster-Request-Id", "failed").mustSucceed(t)
		mustRequest(t, nc, a.subject("set.h1.a"), body, "Muster-Request-Id", "failed").mustSucceed(t) // no conflict with its own first attempt
	})
}

// Retries of requests that write several records also preserve later changes.
func TestRetryAcrossNewerChanges(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		id := []string{"Muster-Request-Id", "one"}
		first := register(t, r.nc, r.a, "web", "old", "1h", id...)
		mustRequest(t, r.nc, r.a.subject("remove.web"), "", id...).mustSucceed(t)
		again := func() wire.Lease { return register(t, r.nc, r.b, "web", "old", "1h", id...) }
		if l := again(); l != first {
			t.Errorf("registered %+v, the retry got %+v", first, l)
		}
		for _, at := range []*replica{r.a, r.b} {
			waitLookup(t, r.nc, at, "web", string(wire.ServiceNotFound), promisedLimit(time.Second))
		}

		since := register(t, r.nc, r.a, "web", "new", "1h")
		mustRequest(t, r.nc, r.b.subject("remove.web"), "", id...).mustSucceed(t)
		mustRequest(t, r.nc, r.a.subject("heartbeat.web.new"), leaseBody(since.Lease)).mustSucceed(t)
		waitLookup(t, r.nc, r.b, "web", "fresh new", promisedLimit(time.Second))

		mustRequest(t, r.nc, r.a.subject("define.web"), `{"static":{"a":"[fd00::1]:80"}}`).mustSucceed(t)
		if l := again(); l != first {
			t.Errorf("registered %+v, the retry got %+v", first, l)
		}
		waitLookup(t, r.nc, r.b, "web", "fresh a", promisedLimit(time.Second))
	})
}
