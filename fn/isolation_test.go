package fn_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/perms"
	"muster/fn"
	"muster/internal/dial"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// users is a world whose server has the users of `muster perms`. w.nc is an admin.
type users struct {
	*world
	dir string
}

// withUsers runs a test in fake time for each format of `muster perms`. The function "count" has no
// grants, and "relay" may send to count.add and react to the events of count.
func withUsers(t *testing.T, test func(t *testing.T, u users)) {
	for _, format := range []string{"conf", "jwt"} {
		t.Run(format, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				u := users{dir: t.TempDir()}
				for _, c := range []perms.Command{
					{Role: []string{"function:relay"}, Sends: []string{"count.add"}, Events: []string{"count"}},
					{Role: []string{"function:all", "function:count", "admin", "operator", "reader", "trigger"}},
				} {
					c.Format, c.Out = format, u.dir
					must(t, c.Run(cli.Streams{Out: io.Discard}))
				}
				file := filepath.Join(u.dir, "server.conf")
				must(t, os.WriteFile(file, []byte("jetstream: {}\ninclude accounts.conf\n"), 0o600))
				u.world = &world{t: t, server: natstest.StartConfig(t, file)}
				admin, _ := u.connect("admin.admin")
				u.world = newWorld(t, u.server, admin)
				u.serveBuiltIn(dial.Flags{NATS: u.server.URL(), Context: u.context("function.all")}, wire.Declare)
				test(t, u)
			})
		})
	}
}

func (u users) context(user string) string { return filepath.Join(u.dir, user+".json") }

// connect returns a user's connection, and the errors that the server reports on it.
func (u users) connect(user string) (*nats.Conn, *syncBuffer) {
	violations := &syncBuffer{}
	nc, err := dial.Flags{NATS: u.server.URL(), Context: u.context(user)}.Dial(nil,
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { fmt.Fprintln(violations, err) }))
	must(u.t, err)
	u.t.Cleanup(nc.Close)
	return nc, violations
}

// checkDenied checks that a user may not publish to the subjects.
func (u users) checkDenied(user string, subjects ...string) {
	u.t.Helper()
	nc, violations := u.connect(user)
	for _, s := range subjects {
		must(u.t, nc.Publish(s, nil))
	}
	time.Sleep(time.Second)
	for _, s := range subjects {
		if !strings.Contains(violations.String(), fmt.Sprintf("Publish to %q", s)) {
			u.t.Errorf("%s may publish to %s", user, s)
		}
	}
}

func newRelay() *fn.Function[counter] {
	f := newCounter("relay", func(c *fn.Call, _ *counter, in add) error {
		c.Send("count.add", in, c.Key)
		c.SetTimer("t", time.Second, "add", in)
		return nil
	})
	f.Sends("count.add")
	fn.On(f, fn.Source[counter]("count"), func(c *fn.Call, _, after counter) { c.Send("relay.add", add{after.Value}, "seen") })
	return f
}

func TestFunctionsWorkWithTheirOwnUsers(t *testing.T) {
	tier.Slow(t)
	withUsers(t, func(t *testing.T, u users) {
		operator, _ := u.connect("operator.operator") // it connects before the functions exist
		reader, _ := u.connect("reader.reader")
		publisher, _ := u.connect("trigger.trigger")
		events, err := reader.SubscribeSync("muster.event.count.k")
		must(t, err)
		count := launch(u.world, newCounter("count", nil), u.context("function.count")).waitReady()
		relay := launch(u.world, newRelay(), u.context("function.relay")).waitReady()
		request(t, operator, "relay.do.k", by(2), wire.HeaderRequestID, "a")
		for _, subject := range []string{"count.view.k", "relay.view.k", "relay.view.seen"} {
			u.await(`"value":2}`, subject)
		}
		_, err = events.NextMsg(waitTimeout)
		must(t, err)
		trigger(t, publisher, "count.add.k", "1", by(1))
		u.await(`"value":3}`, "count.view.k")
		request(t, operator, "count.add.k", by(1))
		u.eventually("the event names the operator", func() bool {
			all := u.messages("MUSTER_FN_count", ">")
			return len(all) == 3 && strings.HasPrefix(all[2].Header.Get(wire.HeaderCEAuthID), "U")
		})
		for subject, want := range map[string]string{"count.view.k": `"value":4`, "count.list": `"key":"k"`, "count.schema": "TooHigh"} {
			if got := request(t, reader, subject, ""); !strings.Contains(got, want) {
				t.Errorf("%s: %s", subject, got)
			}
		}
		for _, nc := range []*nats.Conn{reader, u.nc} {
			for _, subject := range []string{"$SRV.PING", "$SRV.INFO.muster-count"} {
				replies, err := nc.SubscribeSync(nc.NewInbox())
				must(t, errors.Join(err, nc.PublishRequest(subject, replies.Subject, nil)))
				found := 0
				for m, err := replies.NextMsg(time.Second); err == nil; m, err = replies.NextMsg(time.Second) {
					found += strings.Count(string(m.Data), `"name":"muster-count"`)
				}
				if found != 1 {
					t.Errorf("%s found the function %d times for %s", subject, found, nc.Opts.InboxPrefix)
				}
			}
		}
		for _, r := range []*replica{count, relay} {
			if r.stop(); strings.Contains(r.log.String(), "violation") {
				t.Error("a function lacks a permission")
			}
		}
		u.checkDenied("reader.reader", "muster.count.add.k", "muster.trigger.count.add.k", "$SRV.PING.muster-sled")
		u.checkDenied("trigger.trigger", "muster.trigger.count_jobs.mail.for.k")
		u.checkDenied("operator.operator", "muster.event.count.k", "muster.count._signs", "muster.registry.report.count", "muster.registry.events.count.hive")
	})
}

func TestFunctionReachesOnlyWhatItWasGranted(t *testing.T) {
	tier.Slow(t)
	withUsers(t, func(t *testing.T, u users) {
		launch(u.world, newCounter("count", nil), u.context("function.count")).waitReady()
		launch(u.world, newRelay(), u.context("function.relay")).waitReady().stop()
		u.expect("value", "count.add.k", by(1))
		u.checkDenied("function.relay",
			"$KV.muster_wanted.h1", "$KV.muster_fn_count.k", "$JS.API.STREAM.MSG.GET.KV_muster_networks", "$JS.API.STREAM.MSG.GET.MUSTER_EVENTS",
			"$JS.API.STREAM.MSG.GET.KV_muster_fn_count", "$JS.API.STREAM.MSG.GET.MUSTER_TRIGGERS", "$JS.API.STREAM.PURGE.KV_muster_wanted",
			"$JS.API.STREAM.CREATE.KV_muster_fn_relay", "$JS.API.STREAM.UPDATE.KV_muster_fn_relay", "$JS.API.CONSUMER.CREATE.KV_muster_fn_relay.c",
			"$JS.API.CONSUMER.MSG.NEXT.MUSTER_TRIGGERS.muster-count", "muster.declare.set.h1.a", "muster.count.add.k", "muster.trigger.count.do.k",
			"muster.trigger.declare.set.h1.a", "muster.dead.declare.set.h1.a", "muster.registry.events.relay.hive", "muster.registry.report.count",
			"muster.event.hive.h1", "_INBOX.function.all.x",
		)
		nc, violations := u.connect("function.relay")
		for _, subject := range []string{"muster.count.>", "muster.event.>", "muster.declare.>", "_INBOX.>", "_R_.>"} {
			_, err := nc.QueueSubscribeSync(subject, "count")
			must(t, err)
			u.eventually("the subscription to "+subject+" is denied", func() bool { return strings.Contains(violations.String(), `Subscription to "`+subject) })
		}

		// The server publishes a reply wherever its request says, whatever the requester may do.
		operator, _ := u.connect("operator.operator")
		arrived, err := u.nc.SubscribeSync(">")
		must(t, errors.Join(err, u.nc.Flush()))
		for i, reply := range []string{
			"$KV.muster_wanted.astray", "$KV.muster_fn_count.astray", "muster.trigger.declare.set.astray.a", "muster.declare.set.astray.a",
			"muster.count.add.astray", "muster.dead.astray", "$JS.API.STREAM.PURGE.KV_muster_fn_count", "$JS.API.STREAM.MSG.DELETE.MUSTER_DEAD",
		} {
			trigger(t, nc, "relay.add.k", key(i), "{}")
			for _, subject := range []string{
				"$JS.API.CONSUMER.MSG.NEXT.MUSTER_TRIGGERS.muster-relay", "$JS.API.STREAM.INFO.KV_muster_fn_relay", "$KV.muster_fn_relay.k", "muster.registry.events.relay.count",
			} {
				must(t, nc.PublishRequest(subject, reply, []byte("{}")))
			}
			must(t, operator.PublishRequest("muster.count.view.k", reply, nil))
			must(t, operator.PublishRequest("$SRV.PING.muster-count", reply, nil))
		}
		time.Sleep(time.Second)
		for m, err := arrived.NextMsg(0); err == nil; m, err = arrived.NextMsg(0) {
			if strings.Contains(m.Subject, "astray") || strings.Contains(m.Subject, "PURGE") || strings.Contains(m.Subject, "DELETE") {
				t.Errorf("a reply arrived at %s", m.Subject)
			}
		}
		for stream, want := range map[string]int{"KV_muster_wanted": 0, "KV_muster_fn_count": 2, wire.StreamDead: 0} { // the seed and one record
			if all := u.messages(stream, ">"); len(all) != want {
				t.Errorf("%s has %d messages, want %d", stream, len(all), want)
			}
		}
	})
}

func TestMissingGrantIsReported(t *testing.T) {
	tier.Slow(t)
	withUsers(t, func(t *testing.T, u users) {
		f := newCounter("count", func(c *fn.Call, _ *counter, _ add) error {
			c.Send("declare.create", wire.Set{State: wire.Up}, "h1", "a")
			return nil
		})
		f.Sends("declare.create")
		r := launch(u.world, f, u.context("function.count"))
		u.await("RecordNotFound", "count.view.k")
		if status, body := r.get("/readyz"); status != 503 || !strings.Contains(body, "muster user grant function:count --sends declare.create") {
			t.Errorf("/readyz is %d: %s", status, body)
		}
		u.expect("{}", "count.do.k", by(0))
		for range 2 { // a replay does not bypass the permission
			u.replay(u.awaitDeadLetter("count_jobs.failed_send.for.declare", wire.Unavailable, "--sends declare.create"))
		}
		u.expect("HiveNotDeclared", "declare.view.h1", "")
	})
}
