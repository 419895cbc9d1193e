package acceptance

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"muster/runtime/natstest"
	"muster/wire"
)

func TestOneCreateWins(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := startReplicaPair(t, s.URL(), s.URL())
		nc := connectCaller(t, s.URL(), a, b)
		kv := wantedBucket(t, nc)
		states := []string{"up", "offline", "paused"}
		mustRequest(t, nc, a.subject("set.h1.a"), stateBody("up")).mustSucceed(t)
		// On nats-server 2.12 a replica rewrites the revisions that follow a purge, so their numbers may change.
		purges := !strings.HasPrefix(os.Getenv("NATSTEST_RELEASE"), "2.12")
		for round := range 10 {
			kv.remove("h1", purges && round%2 == 1)
			what := func(i int) request {
				return request{
					[]*replica{a, b}[i%2].subject("create.h1.a"), stateBody(states[i%3]),
					[]string{"Muster-Request-Id", fmt.Sprintf("r%d-%d", round, i)},
				}
			}
			answers := requestConcurrently(t, nc, 32, what)
			winner := -1
			for i, got := range answers {
				if !got.mustSucceed(t).Changed {
					continue
				}
				if winner >= 0 {
					t.Fatalf("round %d: both %d and %d changed it: %s %s", round, winner, i, answers[winner].raw, got.raw)
				}
				winner = i
			}
			if winner < 0 {
				t.Fatalf("round %d: no request made the change", round)
			}
			value, rev := kv.value("h1")
			if want := fmt.Sprintf(`{"agents":{"a":{"state":%q}}}`, states[winner%3]); value != want {
				t.Fatalf("round %d: stored %s, the winner was %d: %s", round, value, winner, want)
			}
			for i, got := range answers {
				if string(got.decl.Agents["a"].State) != states[winner%3] || got.decl.Revision != rev {
					t.Fatalf("round %d: answer %d is %s, stored is %s at %d", round, i, got.raw, value, rev)
				}
			}
			if round%10 > 0 {
				continue
			}
			again := requestConcurrently(t, nc, 32, func(i int) request { // a retry, at the other replica, gets the first outcome
				r := what(i)
				r.subject = []*replica{b, a}[i%2].subject("create.h1.a")
				return r
			})
			for i, got := range again {
				if !bytes.Equal(got.raw, answers[i].raw) {
					t.Fatalf("round %d: first answer %s, retried %s", round, answers[i].raw, got.raw)
				}
			}
		}
	})
}

// startLossyReplica starts a replica behind a proxy. After lose is called, the proxy forwards the
// next write to h1's key and then drops all traffic to the replica for the given time.
func startLossyReplica(t *testing.T) (s *natstest.Node, r *replica, lose func(lasts time.Duration)) {
	s = natstest.Start(t)
	p := natstest.StartProxy(t, s.URL())
	r = startReplica(t, p.URL(), "declareA")
	t.Cleanup(p.Cut) // before the replica stops: a graceful stop would wait for the lost replies
	lose = func(lasts time.Duration) {
		p.OnClientBytes(func(b []byte) {
			if words := bytes.Fields(b); len(words) > 1 && bytes.HasSuffix(words[0], []byte("PUB")) &&
				string(words[1]) == "$KV.muster_wanted.h1" {
				p.OnClientBytes(nil)
				p.DropToClient(true)
				time.AfterFunc(lasts, func() { p.DropToClient(false) })
			}
		})
	}
	return s, r, lose
}

func TestRetryAfterALostAckFindsItsOutcome(t *testing.T) {
	for _, c := range []struct {
		name    string
		headers []string
		before  string // h1's initial record
		second  bool   // another replica can take the retry
		subject string
		body    string
	}{
		{name: "fresh key", headers: []string{"Muster-Request-Id", "one"}, subject: "create.h1.a", body: stateBody("up")},
		{name: "known key", headers: []string{"Muster-Request-Id", "two"}, before: "paused", subject: "set.h1.a", body: stateBody("up")},
		{name: "retry elsewhere", headers: []string{"Muster-Request-Id", "three"}, before: "paused", second: true, subject: "set.h1.a", body: stateBody("up")},
		{name: "without an id", before: "paused", subject: "set.h1.a", body: stateBody("up")},
	} {
		t.Run(c.name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) { lostAck(t, c.before, c.second, c.subject, c.body, c.headers) })
		})
	}
}

func lostAck(t *testing.T, before string, second bool, subject, body string, headers []string) {
	s, r, lose := startLossyReplica(t)
	nc := natstest.Connect(t, s.URL())
	kv := wantedBucket(t, nc)
	revisions := 0
	if before != "" {
		mustRequest(t, nc, r.subject("set.h1.a"), stateBody(before)).mustSucceed(t)
		revisions++
	}
	lose(3 * time.Second)
	first := mustRequestOnce(t, nc, r.subject(subject), body, headers...)
	stored := kv.lastMessage("h1").Sequence
	if first.failure == nil {
		t.Fatalf("got the reply %s while the replica received nothing", first.raw)
	}
	if first.failure.Details["outcome"] != string(wire.Unknown) {
		t.Errorf("the outcome is not reported as unknown: %s", first.raw)
	}
	retryAt := r.subject(subject)
	if second {
		retryAt = startReplica(t, s.URL(), "declareB").subject(subject)
	}
	var again parsedReply
	natstest.Eventually(t, 20*time.Second, "the retry succeeds", func() bool {
		var err error
		again, err = tryRequest(nc, time.Second, retryAt, body, headers...)
		return err == nil && again.failure == nil
	})
	if again.decl.Revision != stored {
		t.Errorf("the retry got revision %d, the first attempt was stored at %d", again.decl.Revision, stored)
	}
	if changed := headers != nil; again.decl.Changed != changed { // without an id it is a new request, which changes nothing
		t.Errorf("the retry got %s, want changed %t", again.raw, changed)
	}
	if h := kv.history("h1"); len(h) != revisions+1 { // each revision is an event
		t.Errorf("%d revisions, want %d", len(h), revisions+1)
	}
}

// If a write's ack is lost during a short outage, the replica finds its own write, and the caller
// need not retry.
func TestOwnWriteIsFound(t *testing.T) {
	for name, headers := range map[string][]string{"without an id": nil, "with an id": {"Muster-Request-Id", "one"}} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				s, r, lose := startLossyReplica(t)
				nc := natstest.Connect(t, s.URL())
				kv := wantedBucket(t, nc)
				mustRequest(t, nc, r.subject("set.h1.a"), stateBody("paused")).mustSucceed(t)
				lose(time.Second)
				d := mustRequestOnce(t, nc, r.subject("set.h1.a"), stateBody("up"), headers...).mustSucceed(t)
				if !d.Changed || d.Revision != kv.lastMessage("h1").Sequence || d.Agents["a"].State != wire.Up {
					t.Errorf("answered %+v, stored is revision %d", d, kv.lastMessage("h1").Sequence)
				}
				if h := kv.history("h1"); len(h) != 2 {
					t.Errorf("%d revisions, want 2", len(h))
				}
			})
		})
	}
}

// Another caller's change between two attempts is preserved, and the retry still gets its own
// outcome.
func TestRetryPreservesANewerChange(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s, r, lose := startLossyReplica(t)
		nc := natstest.Connect(t, s.URL())
		other := startReplica(t, s.URL(), "declareB")
		mustRequest(t, nc, r.subject("set.h1.a"), stateBody("paused")).mustSucceed(t)
		lose(3 * time.Second)
		id := []string{"Muster-Request-Id", "one"}
		mustRequestOnce(t, nc, r.subject("set.h1.a"), stateBody("up"), id...).mustFailWith(t, wire.Unavailable)
		first := wantedBucket(t, nc).lastMessage("h1").Sequence
		newer := mustRequest(t, nc, other.subject("set.h1.a"), stateBody("offline")).mustSucceed(t)
		for _, at := range []*replica{other, r} {
			var again parsedReply
			natstest.Eventually(t, 20*time.Second, "the retry is answered", func() bool {
				var err error
				again, err = tryRequest(nc, time.Second, at.subject("set.h1.a"), stateBody("up"), id...)
				return err == nil && again.failure == nil
			})
			if d := again.decl; d.Revision != first || !d.Changed || d.Agents["a"].State != wire.Up {
				t.Errorf("the retry at %s got %s, its own revision is %d", at.name, again.raw, first)
			}
		}
		if d := mustRequest(t, nc, other.subject("view.h1"), "").mustSucceed(t); d.Revision != newer.Revision || d.Agents["a"].State != wire.Offline {
			t.Errorf("the newer change is gone: %+v", d)
		}
	})
}
