package acceptance

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

// Requests alternate between two replicas, so each replica's cached record is outdated when it is
// used.
func TestDeclareOverAMarker(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := startReplicaPair(t, s.URL(), s.URL())
		nc := connectCaller(t, s.URL(), a, b)
		kv := wantedBucket(t, nc)
		ways := []struct {
			op   string
			ids  string
			body string
		}{
			{"set", ".h1.a", `{"state":"up"}`},
			{"create", ".h1.a", `{"state":"up"}`},
			{"apply", ".h1", `{"agents":{"a":{"state":"up"}}}`},
			{"set", ".h1.a", `{"state":"up","if_revision":0}`},
		}
		for _, purge := range []bool{false, true} {
			for _, way := range ways {
				for round := range 2 {
					name := fmt.Sprintf("purge %t, %s %s, round %d", purge, way.op, way.body, round)
					for _, r := range []*replica{a, b} { // both cache the record
						mustRequest(t, nc, r.subject("set.h1.other"), stateBody("up")).mustSucceed(t)
						mustRequest(t, nc, r.subject("view.h1"), "").mustSucceed(t)
					}
					marker := kv.remove("h1", purge)
					for _, r := range []*replica{a, b} {
						mustRequest(t, nc, r.subject("view.h1"), "").mustFailWith(t, wire.HiveNotDeclared)
					}
					answering := []*replica{a, b}[round%2]
					d := mustRequest(t, nc, answering.subject(way.op)+way.ids, way.body).mustSucceed(t)
					if d.Revision <= marker || !d.Changed {
						t.Fatalf("%s: revision %d, changed %t over marker %d", name, d.Revision, d.Changed, marker)
					}
					if len(d.Agents) != 1 || d.Agents["a"].State != wire.Up {
						t.Fatalf("%s: agents %v, want a alone", name, d.Agents)
					}
					if value, rev := kv.value("h1"); value != `{"agents":{"a":{"state":"up"}}}` || rev != d.Revision {
						t.Fatalf("%s: stored %s at %d, answered %d", name, value, rev, d.Revision)
					}
				}
			}
		}
	})
}

// The record is removed without a marker, as by `nats stream purge --subject`.
func TestDeclareWhereAPurgeLeftNoMarker(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := startReplicaPair(t, s.URL(), s.URL())
		nc := connectCaller(t, s.URL(), a, b)
		kv := wantedBucket(t, nc)
		for round := range 5 {
			for _, r := range []*replica{a, b} {
				mustRequest(t, nc, r.subject("set.h1.other"), stateBody("up")).mustSucceed(t)
				for range 3 {
					mustRequest(t, nc, r.subject("view.h1"), "").mustSucceed(t)
				}
			}
			if err := kv.stream().Purge(testContext(t), jetstream.WithPurgeSubject("$KV.muster_wanted.h1")); err != nil {
				t.Fatal(err)
			}
			if m := kv.lastMessage("h1"); m != nil {
				t.Fatalf("round %d: purge left %v", round, m)
			}
			for _, r := range []*replica{a, b} {
				if got := mustRequest(t, nc, r.subject("view.h1"), ""); got.failure == nil || got.failure.Code != wire.HiveNotDeclared {
					t.Errorf("round %d: %s of a hive whose record is gone: %s", round, got.subject, got.raw)
				}
			}
			before := kv.stream().CachedInfo().State.LastSeq
			d := mustRequest(t, nc, []*replica{a, b}[round%2].subject("set.h1.a"), stateBody("up")).mustSucceed(t)
			if d.Revision <= before || !d.Changed || len(d.Agents) != 1 {
				t.Fatalf("round %d: %+v after revision %d", round, d, before)
			}
		}
	})
}

// After the bucket is deleted and recreated, no request sees the old declarations.
func TestDeclareInARecreatedBucket(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := startReplicaPair(t, s.URL(), s.URL())
		nc := connectCaller(t, s.URL(), a, b)
		for _, r := range []*replica{a, b} {
			for range 3 {
				mustRequest(t, nc, r.subject("set.h1.other"), stateBody("up")).mustSucceed(t)
				mustRequest(t, nc, r.subject("view.h1"), "").mustSucceed(t)
			}
		}
		kv := wantedBucket(t, nc)
		config := kv.stream().CachedInfo().Config
		if err := kv.js.DeleteStream(testContext(t), config.Name); err != nil {
			t.Fatal(err)
		}
		if _, err := kv.js.CreateStream(testContext(t), config); err != nil {
			t.Fatal(err)
		}
		for _, r := range []*replica{a, b} {
			got := mustRequest(t, nc, r.subject("view.h1"), "")
			if got.failure == nil || got.failure.Code != wire.HiveNotDeclared && got.failure.Code != wire.Unavailable {
				t.Errorf("%s after the bucket was recreated: %s", got.subject, got.raw)
			}
		}
		natstest.Eventually(t, startLimit, "both replicas write to the recreated bucket", func() bool {
			return succeeds(nc, a.subject("set.h1.a"), stateBody("up")) && succeeds(nc, b.subject("set.h1.b"), stateBody("up"))
		})
		d := mustRequest(t, nc, a.subject("view.h1"), "").mustSucceed(t)
		if len(d.Agents) != 2 {
			t.Errorf("agents %v, want a and b", d.Agents)
		}
	})
}

// succeeds reports whether a request succeeds.
func succeeds(nc *nats.Conn, subject, body string) bool {
	a, err := tryRequest(nc, startLimit, subject, body)
	return err == nil && a.failure == nil
}

func TestIfRevisionOfTwoWritesAgo(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := startReplicaPair(t, s.URL(), s.URL())
		nc := connectCaller(t, s.URL(), a, b)
		kv := wantedBucket(t, nc)
		replicas := []*replica{a, b}
		mismatch := func(subject, body string, current uint64) {
			t.Helper()
			e := mustRequest(t, nc, subject, body).mustFailWith(t, wire.RevisionMismatch)
			if intDetail(e, "revision") != int64(current) {
				t.Errorf("%s %s: details %v, the current revision is %d", subject, body, e.Details, current)
			}
		}
		// conditional returns every request that accepts if_revision, for that revision of h1.
		conditional := func(rev uint64) map[string]string {
			return map[string]string{
				"set.h1.a":    fmt.Sprintf(`{"state":"up","if_revision":%d}`, rev),
				"set.h1.b":    fmt.Sprintf(`{"state":"offline","if_revision":%d}`, rev),
				"create.h1.a": fmt.Sprintf(`{"state":"up","if_revision":%d}`, rev),
				"create.h1.n": fmt.Sprintf(`{"state":"up","if_revision":%d}`, rev),
				"apply.h1":    fmt.Sprintf(`{"agents":{"a":{"state":"up"}},"if_revision":%d}`, rev),
			}
		}
		dry := `{"agents":{"a":{"state":"up"}},"dry_run":true,"if_revision":%d}`

		for subject, body := range conditional(7) { // not declared yet
			mismatch(a.subject(subject), body, 0)
		}
		mismatch(b.subject("apply.h1"), fmt.Sprintf(dry, 7), 0)

		var revs []uint64
		states := []string{"up", "paused", "up", "offline", "up"}
		for i, st := range states {
			revs = append(revs, mustRequest(t, nc, replicas[i%2].subject("set.h1.a"), stateBody(st)).mustSucceed(t).Revision)
		}
		current := revs[len(revs)-1]
		for _, old := range []uint64{revs[len(revs)-3], revs[len(revs)-2], 0, current + 1, 1<<64 - 1} {
			for _, r := range replicas {
				for subject, body := range conditional(old) {
					mismatch(r.subject(subject), body, current)
				}
				mismatch(r.subject("apply.h1"), fmt.Sprintf(dry, old), current)
			}
		}
		if _, rev := kv.value("h1"); rev != current {
			t.Fatalf("refused requests moved the revision from %d to %d", current, rev)
		}

		marker := kv.remove("h1", false) // a marker's revision is not a valid if_revision
		for subject, body := range conditional(marker) {
			mismatch(a.subject(subject), body, 0)
			mismatch(b.subject(subject), body, 0)
		}
		mismatch(b.subject("apply.h1"), fmt.Sprintf(dry, marker), 0)
		mustRequest(t, nc, b.subject("set.h1.a"), `{"state":"up","if_revision":0}`).mustSucceed(t)
	})
}

// Of concurrent requests with the same if_revision, through two replicas, exactly one succeeds. The
// others get RevisionMismatch with the current revision.
func TestIfRevisionWhileOthersWrite(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := startReplicaPair(t, s.URL(), s.URL())
		nc := connectCaller(t, s.URL(), a, b)
		rev := mustRequest(t, nc, a.subject("set.h1.count"), stateBody("up")).mustSucceed(t).Revision
		for round := range 10 {
			body := fmt.Sprintf(`{"state":%q,"if_revision":%d}`, []string{"paused", "up"}[round%2], rev)
			answers := requestConcurrently(t, nc, 16, func(i int) request {
				return request{[]*replica{a, b}[i%2].subject("set.h1.count"), body, nil}
			})
			won := 0
			for _, got := range answers {
				if got.failure == nil {
					won++
					rev = got.decl.Revision
					continue
				}
				got.mustFailWith(t, wire.RevisionMismatch)
			}
			for _, got := range answers {
				if got.failure != nil && intDetail(*got.failure, "revision") != int64(rev) {
					t.Fatalf("round %d: %s, the current revision is %d", round, got.raw, rev)
				}
			}
			if won != 1 {
				t.Fatalf("round %d: %d of 16 requests on one revision succeeded", round, won)
			}
		}
	})
}
