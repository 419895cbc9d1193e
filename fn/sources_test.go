package fn_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/perms"
	"muster/fn"
	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/testing/tier"
	"muster/wire"
)

// subscriber returns a counter whose op add takes the messages on the given subjects.
func subscriber(name string, subjects ...string) *fn.Function[counter] {
	f := newCounter(name, nil)
	for _, s := range subjects {
		f.Subscribe(s, "add")
	}
	return f
}

// offer publishes a message on an application's subject, and returns JetStream's acknowledgement.
// header holds names and values.
func offer(nc *nats.Conn, subject, body string, header ...string) (string, error) {
	m := &nats.Msg{Subject: subject, Data: []byte(body), Header: nats.Header{}}
	for i := 0; i < len(header); i += 2 {
		m.Header.Set(header[i], header[i+1])
	}
	reply, err := nc.RequestMsg(m, time.Second)
	if err != nil {
		return "", err
	}
	return string(reply.Data), nil
}

// deliver is like offer for a message that must be stored.
func deliver(t *testing.T, nc *nats.Conn, subject, body string, header ...string) {
	t.Helper()
	if ack, err := offer(nc, subject, body, header...); err != nil || strings.Contains(ack, "error") || strings.Contains(ack, "duplicate") {
		t.Fatalf("%s: %s %v", subject, ack, err)
	}
}

// awaitRelayed waits until no message or trigger of the function "count" is pending.
func (w *world) awaitRelayed() {
	w.t.Helper()
	w.eventually("all messages are handled", func() bool {
		return len(w.messages(custom.SourceStream("count"), ">"))+len(w.messages(wire.StreamTriggers, ">")) == 0
	})
}

func (w *world) expectValues(want map[string]int) {
	w.t.Helper()
	for key, value := range want {
		if got := view[counter](w, "count", wire.EscapeKey(key)).Value; got != value {
			w.t.Errorf("%s has the value %d, want %d", key, got, value)
		}
	}
}

func TestSubscribe_RejectsMistakes(t *testing.T) {
	for want, subjects := range map[string][]string{
		"Muster's own": {"muster.event.>"}, `"$KV.>"`: {"$KV.>"}, `"_INBOX.*"`: {"_INBOX.*"}, `"*.push"`: {"*.push"}, `"a.>.b"`: {"a.>.b"},
		`""`: {""}, `"a b"`: {"a b"}, "overlap": {"a.*.c", "a.b.>"},
	} {
		if err := core.Of(subscriber("count", subjects...)).Err(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", subjects, err)
		}
	}
}

func TestSubscribe_AppliesEachMessageOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, subscriber("count", "git.push.*", "seen.>", "tick"))
		const event = `{"specversion":"1.0","id":"1","source":"/git","type":"push","data":{"by":100}}`
		for range 2 {
			deliver(t, w.nc, "git.push.repo", `{"by":1,"unknown":true}`)
			deliver(t, w.nc, "git.push.repo", by(10), nats.MsgIdHdr, "a")
			deliver(t, w.nc, "git.push.repo", event)
			deliver(t, w.nc, "git.push.repo", by(100), "ce-specversion", "1.0", "ce-id", "1", "ce-source", "/git", "ce-type", "push")
			time.Sleep(time.Second)
			deliver(t, w.nc, "seen.10.0.0.7", by(5), nats.MsgIdHdr, "a")
			time.Sleep(time.Second)
		}
		deliver(t, w.nc, "tick", by(3), wire.HeaderExpires, "2000-01-01T00:00:00Z", wire.HeaderHops, "99")
		w.awaitRelayed()
		w.expectValues(map[string]int{"repo": 112, "10.0.0.7": 5, "tick": 3})
		if dead := w.deadLetters(); len(dead) > 0 {
			t.Errorf("dead letter: %v", dead[0].Header)
		}
	})
}

func TestSubscribe_BadMessageBlocksNoOther(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		start(w, subscriber("count", "in.*"))
		bad := [][2]string{
			{"in.k", "not JSON"}, {"in.k", `{"by":"x"}`}, {"in.k", `{"specversion":"0.3"}`}, {"in.k", by(2e6)},
			{"in." + strings.Repeat("k", 257), by(1)}, {"in.\xff", by(1)}, {"in.k", strings.Repeat(" ", int(w.nc.MaxPayload()))},
		}
		for _, m := range bad {
			deliver(t, w.nc, m[0], m[1])
			deliver(t, w.nc, "in.k", by(1))
		}
		deliver(t, w.nc, "in.>", by(7)) // JetStream stores a literal wildcard
		w.awaitRelayed()
		w.expectValues(map[string]int{"k": len(bad), ">": 7})
		if dead := w.deadLetters(); len(dead) != len(bad) {
			t.Errorf("%d dead letters, want %d", len(dead), len(bad))
		}
	})
}

// The replica dies after it has published a trigger, but before it has purged its message.
func TestSubscribe_SuccessorRepeatsNothing(t *testing.T) {
	tier.Slow(t)
	for name, isLate := range map[string]bool{"soon": false, "after the idempotency records": true} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				first := start(w, subscriber("count", "in.*"))
				var published atomic.Bool
				first.proxy.OnClientBytes(func(b []byte) {
					if bytes.Contains(b, []byte("HPUB muster.trigger.count.add.k")) && !published.Swap(true) {
						first.proxy.Cut()
					}
				})
				deliver(t, w.nc, "in.k", by(1))
				w.eventually("the replica publishes", published.Load)
				first.kill()
				time.Sleep(time.Second)
				deliver(t, w.nc, "in.k", by(10))
				if n := len(w.messages(custom.SourceStream("count"), ">")); n != 2 {
					t.Fatalf("%d messages wait", n)
				}
				// The triggers stream must not recognize the repeat.
				triggers, err := w.js.Stream(t.Context(), wire.StreamTriggers)
				must(t, err)
				config := triggers.CachedInfo().Config
				config.Duplicates = 100 * time.Millisecond
				_, err = w.js.UpdateStream(t.Context(), config)
				must(t, err)
				time.Sleep(11 * time.Second)
				if isLate { // moving the claim back stands in for an outage of two days
					claim := w.messages("KV_muster_fn_count", "$KV.muster_fn_count._source.*")[0]
					through, _, _ := strings.Cut(string(claim.Data), `"at"`)
					deliver(t, w.nc, claim.Subject, through+`"at":"`+time.Now().Add(-48*time.Hour).Format(time.RFC3339)+`"}`)
				}
				start(w, subscriber("count", "in.*"))
				w.awaitRelayed()
				w.expectValues(map[string]int{"k": 11})
				if isLate {
					w.awaitDeadLetter("count.add.k", wire.DeadlineExceeded, "the outcome is unknown")
				} else if len(w.deadLetters()) > 0 {
					t.Error("there is a dead letter")
				}
			})
		})
	}
}

func TestSubscribe_FullStreamRefusesAndShowsInStatus(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		start(w, subscriber("count", "in.*")).stop()
		stored, body := 0, `{"by":1,"padding":"`+strings.Repeat("x", 200<<10)+`"}`
		for ; stored < 100; stored++ {
			ack, err := offer(w.nc, "in.k", body)
			if must(t, err); strings.Contains(ack, "maximum bytes exceeded") {
				break
			}
		}
		if problems := w.status("count").Problems; stored == 100 || !strings.Contains(problems[0], "muster function quota count") {
			t.Errorf("%d messages are stored, and the problems are %q", stored, problems)
		}
		start(w, subscriber("count", "in.*"))
		w.awaitRelayed()
		w.expectValues(map[string]int{"k": stored})
		w.awaitProblemWith("count", "may have been lost at "+time.Now().UTC().Format(time.DateOnly))
	})
}

// grant runs muster perms for one role, and reloads the server.
func (u users) grant(role string, subjects ...string) {
	u.t.Helper()
	must(u.t, perms.Command{Role: []string{role}, Subjects: subjects, Format: "auto", Out: u.dir}.Run(cli.Streams{Out: io.Discard}))
	o, err := server.ProcessConfigFile(filepath.Join(u.dir, "server.conf"))
	must(u.t, err)
	running, err := u.server.Server().Varz(nil)
	must(u.t, err)
	// These are the settings that package natstest overrides.
	o.Host, o.HTTPHost, o.Port, o.StoreDir = running.Host, running.Host, running.Port, u.server.Store()
	o.LeafNode.Host, o.Websocket.Host, o.MQTT.Host, o.DontListen, o.NoLog, o.NoSigs = o.Host, o.Host, o.Host, true, true, true
	must(u.t, u.server.Server().ReloadOptions(o))
}

func TestSubscribe_FollowsTheGrants(t *testing.T) {
	tier.Slow(t)
	withUsers(t, func(t *testing.T, u users) {
		u.grant("publisher:git", "git.push.*", "tick")
		publisher, _ := u.connect("publisher.git")
		r := launch(u.world, subscriber("count", "git.push.*", "tick"), u.context("function.count"))
		u.await("RecordNotFound", "count.view.k")
		if status, body := r.get("/readyz"); status != 503 || !strings.Contains(body, "muster user grant function:count --subjects 'git.push.*,tick'") {
			t.Errorf("/readyz is %d: %s", status, body)
		}
		u.grant("function:count", "git.push.*", "tick", "ci.*")
		r.waitReady()
		deliver(t, publisher, "git.push.k", by(1))
		deliver(t, publisher, "tick", by(2))
		deliver(t, u.nc, "git.push.k", by(10))
		u.awaitRelayed()
		u.expectValues(map[string]int{"k": 11, "tick": 2})

		err := perms.Command{Role: []string{"function:relay"}, Subjects: []string{"git.>"}, Format: "auto", Out: u.dir}.Run(cli.Streams{Out: io.Discard})
		if err == nil || !strings.Contains(err.Error(), "overlaps") {
			t.Errorf("a second function is granted the subject: %v", err)
		}
		u.checkDenied("publisher.git", "git.tag.k", "_PUBLISHED.on.ci.k", "_SOURCE.count.ci.k", "muster.count.add.k", "muster.trigger.count.add.k", "$JS.API.STREAM.INFO.MUSTER_IN_count")
		u.checkDenied("function.relay", "git.push.k", "$JS.API.STREAM.MSG.GET.MUSTER_IN_count", custom.SubscribeSubject("relay", "git.push.*"))
		u.checkDenied("operator.operator", "_PUBLISHED.on.git.push.k", custom.SubscribeSubject("count", "tick"))

		r.stop()
		checkNothingGoesAstray(u, publisher)

		u.grant("function:count", "tick")
		u.grant("function:relay", "git.push.*")
		launch(u.world, subscriber("relay", "git.push.*"), u.context("function.relay")).waitReady()
		for _, nc := range []*nats.Conn{publisher, u.nc} {
			deliver(t, nc, "git.push.moved", by(1))
		}
		u.await(`"value":2}`, "relay.view.moved")
		if n := len(u.messages(custom.SourceStream("count"), "git.push.moved")); n > 0 {
			t.Errorf("%d messages are stored for a function whose grant was withdrawn", n)
		}
	})
}

// checkNothingGoesAstray checks that neither a reply subject nor a header makes JetStream store or
// remove anything but the publisher's own message. The function "count" must be stopped.
func checkNothingGoesAstray(u users, publisher *nats.Conn) {
	t := u.t
	reader, _ := u.connect("reader.reader")
	arrived, err := u.nc.SubscribeSync(">")
	must(t, errors.Join(err, u.nc.Flush()))
	replies := []string{"tick", "ci.astray", "_PUBLISHED.on.ci.astray", "$KV.muster_fn_count.astray", "muster.trigger.count.add.astray", "muster.declare.set.astray.a"}
	for _, reply := range replies {
		must(t, publisher.PublishRequest("git.push.k", reply, []byte(by(1))))
		for _, subject := range []string{"muster.declare.list", "muster.relay.schema", "$SRV.PING.muster-declare"} {
			must(t, reader.PublishRequest(subject, reply, nil))
		}
	}
	for name, value := range map[string]string{"Nats-Rollup": "all", "Nats-TTL": "1s", "Nats-Schedule": "@every 1s", "Nats-Batch-Id": "b", "Nats-Incr": "+1"} {
		if ack, err := offer(publisher, "git.push.k", by(1), name, value); err != nil || !strings.Contains(ack, "error") {
			t.Errorf("the header %s is accepted: %s %v", name, ack, err)
		}
	}
	time.Sleep(time.Second)
	for m, err := arrived.NextMsg(0); err == nil; m, err = arrived.NextMsg(0) {
		if strings.Contains(m.Subject, "astray") {
			t.Errorf("a reply arrived at %s", m.Subject)
		}
	}
	if n := len(u.messages(custom.SourceStream("count"), ">")); n != len(replies) {
		t.Errorf("%d messages are stored, want %d", n, len(replies))
	}
}

func TestCallerReachesOnlyPublicOps(t *testing.T) {
	tier.Slow(t)
	withUsers(t, func(t *testing.T, u users) {
		f := newCounter("count", nil)
		fn.Read(f, "get", "get", func(_ *fn.Call, c counter, _ none) (counter, error) { return c, nil })
		launch(u.world, f, u.context("function.count")).waitReady()
		for i, role := range []string{"caller:count", "caller:count:web"} {
			u.grant(role)
			user := strings.ReplaceAll(role, ":", ".")
			caller, violations := u.connect(user)
			request(t, caller, "count.add.k", by(1))
			trigger(t, caller, "count.add.k", role, by(1))
			want := fmt.Sprintf(`"value":%d}`, 2*i+2)
			u.await(want, "count.view.k")
			for subject, want := range map[string]string{"count.get.k": want, "count.view.get.k": want, "count.schema": "TooHigh"} {
				if got := request(t, caller, subject, ""); !strings.Contains(got, want) {
					t.Errorf("%s: %s", subject, got)
				}
			}
			u.checkDenied(user, "muster.count.view.k", "muster.count.list", "muster.count._signs", "muster.trigger.count_jobs.mail.for.k",
				"muster.trigger.count.private_paid.for.k", "muster.relay.add.k", "muster.trigger.relay.add.k", "muster.declare.list", "muster.registry.list", "$SRV.INFO.muster-count")
			for _, subject := range []string{"muster.event.count.k", "_INBOX.named.caller.count.other.>", "_INBOX.caller.count.>"}[:2+i] {
				_, err := caller.SubscribeSync(subject)
				must(t, err)
				u.eventually("the subscription to "+subject+" is denied", func() bool { return strings.Contains(violations.String(), `Subscription to "`+subject) })
			}
		}
		reader, _ := u.connect("reader.reader")
		if got := request(t, reader, "count.view.get.k", ""); !strings.Contains(got, `"value":4}`) {
			t.Errorf("a reader gets %s", got)
		}
		if got := request(t, reader, "count.view.add.k", by(1)); strings.Contains(got, `"value"`) {
			t.Errorf("a reader has changed a record: %s", got)
		}
		for _, user := range []string{"reader.reader", "operator.operator"} {
			u.checkDenied(user, "muster.sled.view.serial.reset", "muster.hive.view.logs.a", "muster.registry.grow.count", "muster.registry.define.count",
				custom.SendSubject("count", "declare", "set"))
		}
	})
}

func TestSubscribe_ResumesAfterARemovalWhileCutOff(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		r := start(w, subscriber("count", "in.*"))
		time.Sleep(2 * time.Second)
		r.proxy.Cut()
		time.Sleep(12 * time.Second)
		w.expect(`"changed":true`, "registry.remove.count", "")
		r.proxy.Heal()
		time.Sleep(10 * time.Second)
		deliver(t, w.nc, "in.k", by(1))
		w.await(`"value":1}`, "count.view.k")
	})
}
