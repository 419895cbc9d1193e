package acceptance

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// The test provokes each error code of the contract through real requests. parseReply checks the
// headers of each reply against its body.
func TestEveryErrorCode(t *testing.T) {
	faults := map[wire.Code]func(*testing.T) parsedReply{
		wire.Internal:         provokeInternal,
		wire.Busy:             provokeBusy,
		wire.Contended:        provokeContended,
		wire.Unavailable:      provokeUnavailable,
		wire.DeadlineExceeded: provokeDeadlineExceeded,
	}
	for code, provoke := range faults {
		t.Run(string(code), func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) { provoke(t).mustFailWith(t, code) })
		})
	}
	t.Run("refusals", func(t *testing.T) {
		natstest.FakeTime(t, func(t *testing.T) {
			s := natstest.Start(t)
			startReplica(t, s.URL(), "declare")
			nc := natstest.Connect(t, s.URL())
			declared := map[string]bool{}
			for _, op := range schemasOf(t, nc) {
				for _, code := range op.Errors {
					declared[code] = true
				}
			}
			answers := provokeRejections(t, nc)
			for code := range commonErrorCodes {
				if !declared[string(code)] {
					t.Errorf("%s is in no op's list of errors", code)
				}
				if a, ok := answers[code]; ok {
					a.mustFailWith(t, code)
				} else if faults[code] == nil {
					t.Errorf("no test provokes %s", code)
				}
			}
		})
	})
}

// provokeRejections provokes the errors that need no fault, and returns the answers by expected code.
func provokeRejections(t *testing.T, nc *nats.Conn) map[wire.Code]parsedReply {
	declare := func(subject, body string, headers ...string) parsedReply {
		return mustRequest(t, nc, "muster.declare."+subject, body, headers...)
	}
	kv := wantedBucket(t, nc)
	corrupt := kv.put("broken", "not json")
	for _, op := range []string{"set.broken.a", "create.broken.a"} {
		e := declare(op, stateBody("up")).mustFailWith(t, wire.CorruptRecord)
		if e.Details["bucket"] != "muster_wanted" || e.Details["key"] != "broken" || intDetail(e, "revision") != int64(corrupt) {
			t.Errorf("%s: details %v, want the bucket, the key and revision %d", op, e.Details, corrupt)
		}
	}
	if value, rev := kv.value("broken"); value != "not json" || rev != corrupt {
		t.Errorf("a corrupt record was overwritten: %q", value)
	}
	declare("set.h1.a", stateBody("destroyed")).mustSucceed(t)
	declare("set.h1.b", stateBody("up"), wire.HeaderRequestID, "used").mustSucceed(t)
	overtaken := declare("set.h2.web", stateBody("up")).mustSucceed(t).Revision
	declare("set.h2.web", stateBody("paused")).mustSucceed(t)
	return map[wire.Code]parsedReply{
		wire.InvalidRequest:        declare("set.h1.a", "{}"),
		wire.UnsupportedAPIVersion: declare("view.h1", "", "Muster-Api-Version", "3"),
		wire.AgentDestroyed:        declare("set.h1.a", stateBody("up")),
		wire.HiveNotDeclared:       declare("view.nowhere", ""),
		wire.AgentNotDeclared:      declare("set.h1.typo", `{"state":"up","existing":true}`),
		wire.AgentsNotDestroyed:    declare("remove.h1", `{"confirm":"h1"}`),
		wire.RevisionNotFound:      declare("undo.h1", undoOf(999)),
		wire.Overtaken:             declare("undo.h2", undoOf(overtaken)),
		wire.RevisionMismatch:      declare("set.h1.b", `{"state":"paused","if_revision":999}`),
		wire.RequestIDReused:       declare("set.h1.b", stateBody("paused"), wire.HeaderRequestID, "used"),
		wire.TooLarge:              declare("set.h1.b", `{"state":"up"`+strings.Repeat(" ", 300<<10)+"}"),
		wire.CorruptRecord:         declare("view.broken", ""),
	}
}

// provokeInternal causes an Internal error by writing to a bucket that an operator has sealed.
func provokeInternal(t *testing.T) parsedReply {
	s := natstest.Start(t)
	startReplica(t, s.URL(), "declare")
	nc := natstest.Connect(t, s.URL())
	mustRequest(t, nc, "muster.declare.set.h1.a", stateBody("up")).mustSucceed(t)
	kv := wantedBucket(t, nc)
	c := kv.stream().CachedInfo().Config
	c.Sealed = true
	if _, err := kv.js.UpdateStream(testContext(t), c); err != nil {
		t.Fatal(err)
	}
	a := mustRequest(t, nc, "muster.declare.set.h1.a", stateBody("paused"))
	if e := a.mustFailWith(t, wire.Internal); len(e.Details) != 1 || e.Details["outcome"] != wire.Unknown || strings.Contains(e.Message, "sealed") {
		t.Errorf("the reply exposes the internal cause: %s", a.raw)
	}
	return a
}

// provokeBusy causes a Busy error: requests pile up before the replica detects that JetStream is
// not responding.
func provokeBusy(t *testing.T) parsedReply {
	s := natstest.Start(t)
	startReplica(t, s.URL(), "declare")
	nc := natstest.Connect(t, s.URL())
	replies := make(chan *nats.Msg, 8192)
	if _, err := nc.ChanSubscribe("replies", replies); err != nil {
		t.Fatal(err)
	}
	const n = 6000
	s.DisableJetStream()
	for i := range n {
		if err := nc.PublishRequest(fmt.Sprintf("muster.declare.view.h%d", i), "replies", nil); err != nil {
			t.Fatal(err)
		}
	}
	var found *parsedReply
	for range n { // every request gets a reply
		select {
		case m := <-replies:
			a, err := parseReply("muster.declare.view", m)
			if err != nil || a.failure == nil {
				t.Fatalf("%v: %s", err, a.raw)
			}
			if a.failure.Code == wire.Busy {
				found = &a
			} else {
				a.mustFailWith(t, wire.Unavailable)
			}
		case <-time.After(startLimit):
			t.Fatal("requests without a reply")
		}
	}
	if found == nil {
		t.Fatalf("none of %d concurrent requests got Busy", n)
	}
	return *found
}

// provokeContended causes a Contended error: a change loses its race against a direct write, and
// its deadline passes while the replica reads the record again.
func provokeContended(t *testing.T) parsedReply {
	s := natstest.Start(t)
	line := natstest.StartProxy(t, s.URL())
	startReplica(t, line.URL(), "declare")
	nc := natstest.Connect(t, s.URL())
	kv := wantedBucket(t, nc)
	mustRequest(t, nc, "muster.declare.set.h1.cached", stateBody("up")).mustSucceed(t)
	line.HoldToClient(func(m []byte) bool { return bytes.Contains(m, []byte(wire.KeySubject(wire.BucketWanted, "h1"))) })
	kv.put("h1", `{"agents":{"by-hand":{"state":"up"}}}`)
	a := mustRequest(t, nc, "muster.declare.set.h1.mine", stateBody("up"), wire.HeaderTimeout, "100ms")
	line.HoldToClient(nil)
	<-time.After(5 * time.Second)
	if value, _ := kv.value("h1"); strings.Contains(value, "mine") {
		t.Errorf("a change that was answered with Contended was written: %s", value)
	}
	return a
}

// provokeUnavailable causes an Unavailable error for each reason that a caller can receive. A
// disconnected replica cannot reply at all.
func provokeUnavailable(t *testing.T) parsedReply {
	reason := func(a parsedReply, want string) {
		t.Helper()
		if e := a.mustFailWith(t, wire.Unavailable); e.Details["reason"] != want {
			t.Errorf("reason %v, want %s: %s", e.Details["reason"], want, a.raw)
		}
	}
	s := natstest.Start(t)
	startReplica(t, s.URL(), "declare")
	nc := natstest.Connect(t, s.URL())
	mustRequest(t, nc, "muster.declare.set.h1.a", stateBody("up")).mustSucceed(t)
	s.DisableJetStream()
	for _, op := range []string{"set.h1.a", "set.h2.a", "create.h2.a"} {
		within2s(t, op, func() { reason(mustRequest(t, nc, "muster.declare."+op, stateBody("up")), wire.JetStreamUnavailable) })
	}
	for _, op := range []string{"view.h1", "list", "status.h1"} {
		within2s(t, op, func() { reason(mustRequest(t, nc, "muster.declare."+op, ""), wire.JetStreamUnavailable) })
	}
	s.EnableJetStream()
	natstest.Eventually(t, startLimit, "JetStream is back", func() bool {
		return succeeds(nc, "muster.declare.set.h1.a", stateBody("paused"))
	})
	kv := wantedBucket(t, nc)
	// After JetStream recovers, the server may execute the deletion twice and report "not found".
	if err := kv.js.DeleteStream(testContext(t), "KV_muster_wanted"); err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
		t.Fatal(err)
	}
	var gone parsedReply
	natstest.Eventually(t, 2*time.Second, "the bucket is reported missing", func() bool {
		gone = mustRequest(t, nc, "muster.declare.set.h1.a", stateBody("up"))
		return gone.failure != nil && gone.failure.Details["reason"] == wire.BucketMissing
	})
	reason(gone, wire.BucketMissing)
	reason(mustRequest(t, nc, "muster.declare.view.h1", ""), wire.BucketMissing)

	denied := natstest.Start(t, natstest.With(func(o *server.Options) {
		o.Users = []*server.User{
			{Username: "operator", Password: "o"},
			{Username: "replica", Password: "r", Permissions: &server.Permissions{
				Publish: &server.SubjectPermission{Deny: []string{"$KV.>", "$JS.API.STREAM.MSG.GET.>"}},
			}},
		}
	}))
	r := connectReplica(t, strings.Replace(denied.URL(), "nats://", "nats://replica:r@", 1), "declare")
	natstest.Eventually(t, startLimit, "the replica has created its bucket", func() bool { return r.bus.Bucket(runtime.Wanted).Usable() == nil })
	operator := natstest.Connect(t, denied.URL(), nats.UserInfo("operator", "o"))
	for _, op := range []string{"set.h1.a", "create.h1.a"} {
		within2s(t, op, func() { reason(mustRequest(t, operator, "muster.declare."+op, stateBody("up")), wire.PermissionDenied) })
	}
	within2s(t, "view", func() { reason(mustRequest(t, operator, "muster.declare.view.h1", ""), wire.PermissionDenied) })
	return gone
}

// provokeDeadlineExceeded causes a DeadlineExceeded error, which must describe the outcome and
// arrive before the caller times out.
func provokeDeadlineExceeded(t *testing.T) parsedReply {
	s := natstest.Start(t)
	p := natstest.StartProxy(t, s.URL())
	startReplica(t, p.URL(), "declare")
	t.Cleanup(p.Cut)
	nc := natstest.Connect(t, s.URL())
	outcome := func(op, body, want string) parsedReply {
		t.Helper()
		// The replica can publish but receives nothing. Traffic is restored before each request.
		p.OnClientBytes(nil)
		p.DropToClient(false)
		natstest.Eventually(t, startLimit, "the function answers", func() bool {
			a, err := tryRequest(nc, time.Second, "muster.declare.set.known.a", stateBody("up"))
			return err == nil && a.failure == nil
		})
		key := wire.KeySubject(wire.BucketWanted, strings.Split(op, ".")[1])
		p.OnClientBytes(func(b []byte) { // the function reads its buckets at any time, too
			if strings.Contains(string(b), key) {
				p.OnClientBytes(nil)
				p.DropToClient(true)
			}
		})
		began := time.Now()
		a := mustRequestOnce(t, nc, "muster.declare."+op, body, wire.HeaderTimeout, "400ms")
		if took := time.Since(began); took > promisedLimit(400*time.Millisecond) {
			t.Errorf("%s: answered after %v, with a deadline of 400ms", op, took)
		}
		if e := a.mustFailWith(t, wire.DeadlineExceeded); e.Details["outcome"] != want {
			t.Errorf("%s: outcome %v, want %s", op, e.Details["outcome"], want)
		}
		return a
	}
	outcome("set.known.a", stateBody("paused"), wire.Unknown)
	outcome("view.unknown1", "", wire.NotApplied)
	return outcome("set.unknown2.a", stateBody("up"), wire.NotApplied)
}
