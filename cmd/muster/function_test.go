package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/cmd/muster/cli"
	"muster/internal/custom"
	"muster/runtime/natstest"
	"muster/wire"
)

// shop imitates the storage and the reports of a custom function, beside a real registry.
type shop struct {
	t   *testing.T
	url string
	nc  *nats.Conn
	js  jetstream.JetStream
}

func withShop(t *testing.T, test func(*testing.T, shop)) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		muster.Serve(t, url)
		nc := natstest.Connect(t, url)
		js, err := jetstream.New(nc)
		if err != nil {
			t.Fatal(err)
		}
		s := shop{t, url, nc, js}
		s.report(`"new":true`)
		test(t, s)
	})
}

func (s shop) report(fields string) {
	s.t.Helper()
	m, err := s.nc.Request(custom.ReportSubject("shop"), []byte(`{"replica":"r1","version":"1.0.0",`+fields+`}`), time.Minute)
	if err != nil || string(m.Data) != "{}" {
		s.t.Fatalf("report: %v, %v", m, err)
	}
}

func (s shop) publish(subject, value string, header nats.Header) {
	s.t.Helper()
	if _, err := s.js.PublishMsg(s.t.Context(), &nats.Msg{Subject: subject, Data: []byte(value), Header: header}); err != nil {
		s.t.Fatal(err)
	}
}

func (s shop) put(key, value string, header nats.Header) {
	s.t.Helper()
	s.publish(wire.KeySubject(custom.Bucket("shop"), key), value, header)
}

// expect runs a command, whose arguments are separated by single spaces. Its output, with white space
// collapsed, must contain each of texts, except for those that start with "!".
func (s shop) expect(line string, code int, texts ...string) {
	s.t.Helper()
	r := muster.Run(append([]string{"--nats=" + s.url}, strings.Split(line, " ")...)...)
	if r.Code != code {
		s.t.Errorf("%s: want exit %d, got %+v", line, code, r)
	}
	flat := strings.Join(strings.Fields(r.Out+r.Err), " ")
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "!"); strings.Contains(flat, text) == absent {
			s.t.Errorf("%s: contains %q is %t:\n%s%s", line, text, absent, r.Out, r.Err)
		}
	}
}

func (s shop) hasStream(name string) bool {
	_, err := s.js.Stream(s.t.Context(), name)
	return err == nil
}

func TestFunctionStatus_ExitCodesAndAdvice(t *testing.T) {
	withShop(t, func(t *testing.T, s shop) {
		s.put("_schedule.a", `{"when":"0 3 * * *","op":"export","key":"all","due":"`+time.Now().Add(3*time.Hour+time.Minute).Format(time.RFC3339)+`"}`, nil)
		s.expect("function status shop -o table", cli.OK, "state healthy replicas 1 versions 1.0.0", `schedule export all at "0 3 * * *", due in 3 h`, "see muster function history shop")
		s.expect("function list -o table", cli.OK, "shop healthy 1 1.0.0", "!PROBLEM")

		s.publish("muster.dead.shop_jobs.mail.for.10=2E0=2E0=2E7", "{}", nil)
		s.publish("muster.dead.shop_jobs.mail.for.10=2E0=2E0=2E7", "{}", nil)
		s.publish("muster.dead.shop.order.c1", "{}", nil)
		s.publish("muster.dead.other.order.c1", "{}", nil)
		s.expect("function status shop -o table", 1, "state with dead letters", "dead letters 3", "see muster dead show 1")
		s.expect("dead list", cli.OK, "for.10=2E0=2E0=2E7 0 key 10.0.0.7 2 ", "!key c1")
		s.expect("dead show 1", cli.OK, "key 10.0.0.7")
		s.expect("dead list --function shop", cli.OK, "dead.shop_jobs.", "dead.shop.", "!other")
		s.expect("dead discard 1 --function shop", cli.Usage, "either")
		s.expect("dead discard --all --function ", cli.OK, "!discarded")
		s.expect("dead discard --function other", cli.OK, "4 discarded", "!3 discarded")

		s.expect("function quota shop 1MB", cli.Conflict, `"outcome":"not_applied"`)
		s.expect("function quota shop 2GB -o table", cli.OK, "The quota of shop is 2 GiB.")
		s.expect("function quota shop 2", cli.Usage, "a unit")
		s.expect("function quota shop ", cli.Usage, "empty")
		s.expect("function list -o table", cli.OK, "of 2 GiB")

		s.report(`"problems":["the effect mail fails: \u001b[2J"]`)
		s.expect("function status shop -o table", 1, "state unhealthy", `problem the effect mail fails: \x1b[2J`, "!\x1b")
		s.expect("function list -o table", cli.OK, `\x1b[2J`, "!\x1b")
		s.expect("status", 1, "see: muster function status shop")

		time.Sleep(custom.ReportLifetime + time.Second)
		s.expect("function status shop", 1, `"state":"silent"`, `"see":"muster status"`)
		s.expect("shop list", cli.Unavailable, "see muster function status shop")
		s.expect("function status shpo -o table", cli.Refused, "there is no function shpo")
		s.expect("function status declare", cli.Refused, "reserved")
		if r := muster.Run("__complete", "--", "function", "status", "--nats="+s.url, "sh"); r.Out != "shop\n" {
			t.Errorf("completion: %+v", r)
		}

		s.url = natstest.StartOne(t).URL()
		s.expect("function status shop", 1, "no responders")
		s.url = natstest.Reserve(t).URL()
		s.expect("function status shop", cli.Unavailable, "connect to NATS")
	})
}

func TestFunctionTables_KeysAndRecordsStayText(t *testing.T) {
	withShop(t, func(_ *testing.T, s shop) {
		const markup, timestamp = "<b>\"'\u202e", "2000-01-01T00:00:00Z"
		for _, key := range []string{markup, timestamp} {
			s.put(wire.EscapeKey(key), "{\"error\":\"\\u001b[2J\u009b\",\"at\":\"2000-01-01T00:00:00Z\"}", nats.Header{wire.HeaderCEAuthID: {"%1B[2J"}, wire.HeaderCEPrevious: {"7"}})
			s.put("_timer."+wire.EscapeKey(key)+".t", `{"due":"2000-01-01T00:01:00Z","op":"\u001b[2J"}`, nil)
		}
		time.Sleep(5 * time.Second) // the events are copied
		safe := []string{`<b>"'\u202e`, timestamp + " ", "!\x1b", "!\u009b", "!\u202e"}
		s.expect("function history shop -o table", cli.OK, append(safe, `{"error":"\u001b[2J\u009b","at":"2000-01-01T00:00:00Z"}`)...)
		s.expect("function timers shop -o table", cli.OK, safe...)
		s.expect("function history shop "+markup+" -o table", cli.OK, "Older changes have been discarded.", "!KEY")
		s.expect("function history shop --limit 1 -o table", cli.OK, "Next page: --before 2", "!<b>")
		s.expect("function history shop --before 2 -o table", cli.OK, "<b>", "!Next page")
		s.expect("function history shop -o table -- -1", cli.OK, "No changes are stored.")
		s.expect("function timers shop --limit 1 -o table", cli.OK, "the first 1 of 2")
		s.expect("function timers shop none -o table", cli.OK, "No timers are waiting.")
		for _, bad := range []string{"a\x1b", "", "\xff", strings.Repeat("k", wire.KeyMax+1), "--limit=257"} {
			s.expect("function history shop "+bad, cli.Refused, "!\x1b")
		}
	})
}

func TestFunctionPause_RefusalHasAKnownOutcome(t *testing.T) {
	withShop(t, func(_ *testing.T, s shop) {
		// The replica has reported no level. Its report would expire during retries, and the pause would succeed.
		s.expect("function pause shop", cli.Unavailable, "level_too_low", `"outcome":"not_applied"`, "!another attempt")
		s.expect("call registry.pause.shop", cli.Unavailable, "!may or may not")
		s.expect("call registry.pause.shop --id used", cli.Unavailable, `"outcome":"unknown"`, "may or may not")
	})
}

func TestFunctionRemove(t *testing.T) {
	withShop(t, func(t *testing.T, s shop) {
		streams := []string{"KV_muster_fn_shop", "MUSTER_FN_shop"}
		expectData := func(want bool) {
			t.Helper()
			for _, name := range streams {
				if s.hasStream(name) != want {
					t.Fatalf("stream %s exists: %t", name, !want)
				}
			}
		}
		s.expect("function remove shop", cli.Conflict, "FunctionRunning")
		s.expect("function remove shop --data --yes", cli.Conflict, "stop all its replicas")
		s.report(`"stopped":true`)
		s.expect("function remove shop --data", cli.Usage, "--yes")
		s.expect("function remove shop --data --yes --id once", cli.Usage, "--id")
		s.expect("function remove shop --data --yes --inbox-prefix _INBOX.operator.alice", cli.Refused, "needs the role admin")

		// A replica whose reports the registry has missed still answers.
		replica, err := s.nc.Subscribe("muster.shop.schema", func(m *nats.Msg) { _ = m.Respond([]byte("{}")) }) // the test fails without it
		if err != nil || s.nc.Flush() != nil {
			t.Fatal(err)
		}
		s.expect("function remove shop --data --yes", cli.Conflict, "is running")
		if err := replica.Unsubscribe(); err != nil {
			t.Fatal(err)
		}

		s.expect("function remove shop --id once -o table", cli.OK, "changed yes", "muster dead list --function shop")
		s.expect("function list -o table", cli.OK, "There are no functions.")
		s.report(`"stopped":true`)
		s.expect("function remove shop --id once", cli.OK) // a retry leaves the newer registration
		s.expect("function list", cli.OK, `"function":"shop"`)
		expectData(true)

		s.expect("function remove shop --data --yes", cli.OK, fmt.Sprintf(`"changed":true,"deleted":[%q,%q]`, streams[1], streams[0]))
		expectData(false)
		s.expect("function remove shop --data --yes", cli.OK, `"changed":false,"deleted":[]`)
		s.expect("function history shop", cli.Refused, "there is no function shop")
	})
}
