package main

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/cmd/muster/cli"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestDead(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		url := node.URL()
		if r := muster.Run("dead", "list", "--nats", url); r.Code != cli.Unavailable || !strings.Contains(r.Err, "is muster serving here?") {
			t.Errorf("before the stream exists: %+v", r)
		}
		muster.Serve(t, url)
		js, err := jetstream.New(natstest.Connect(t, url))
		if err != nil {
			t.Fatal(err)
		}
		for i := range 3 { // the agent is destroyed when the triggers arrive, and created before they are replayed
			m := &nats.Msg{Subject: "muster.trigger.declare.set.h1.a", Header: nats.Header{"X-Mine": {"kept"}}}
			m.Data = fmt.Appendf(nil, `{"specversion":"1.0","id":"%d","source":"/s","type":"t","data":{"state":"paused"}}`, i)
			if i == 0 {
				if r := muster.Run("call", "--nats", url, "declare.set.h1.a", `{"state":"destroyed"}`); r.Code != cli.OK {
					t.Fatalf("%+v", r)
				}
			}
			if _, err := js.PublishMsg(t.Context(), m); err != nil {
				t.Fatal(err)
			}
		}
		list := func() []string {
			r := muster.Run("dead", "list", "--nats", url)
			if r.Code != cli.OK {
				t.Fatalf("list: %+v", r)
			}
			return strings.FieldsFunc(r.Out, func(r rune) bool { return r == '\n' })
		}
		natstest.Eventually(t, 20*time.Second, "three dead letters", func() bool { return len(list()) == 3 })
		line := regexp.MustCompile(`^\d+ \d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ muster\.dead\.declare\.set\.h1\.a AgentDestroyed 1$`)
		for _, l := range list() {
			if !line.MatchString(l) {
				t.Errorf("line %q", l)
			}
		}
		if r := muster.Run("dead", "show", "2", "--nats", url); r.Code != cli.OK || !strings.Contains(r.Out, "X-Mine: kept\n") || !strings.Contains(r.Out, "Muster-Error-Code: AgentDestroyed\n") ||
			!strings.Contains(r.Out, `"data":{"state":"paused"}`) {
			t.Errorf("show: %+v", r)
		}
		for _, c := range []struct {
			args []string
			code int
		}{
			{[]string{"show", "9"}, cli.Refused}, {[]string{"replay", "9"}, cli.Refused}, {[]string{"replay", "0"}, cli.Refused}, {[]string{"replay"}, cli.Usage},
			{[]string{"replay", "1", "--all"}, cli.Usage}, {[]string{"show"}, cli.Usage}, {[]string{"show", "x"}, cli.Usage},
		} {
			if r := muster.Run(append([]string{"dead", "--nats", url}[:1:1], append(c.args, "--nats", url)...)...); r.Code != c.code || r.Err == "" {
				t.Errorf("%v: %+v, want exit %d and the cause", c.args, r, c.code)
			}
		}
		if r := muster.Run("call", "--nats", url, "declare.create.h1.a", `{"state":"up"}`); r.Code != cli.OK {
			t.Fatalf("%+v", r)
		}
		if r := muster.Run("dead", "replay", "1", "--nats", url); r.Code != cli.OK || r.Out != "1 muster.trigger.declare.set.h1.a\n" {
			t.Errorf("replay: %+v", r)
		}
		natstest.Eventually(t, 20*time.Second, "the replayed trigger is applied", func() bool {
			return strings.Contains(muster.Run("call", "--nats", url, "declare.view.h1").Out, "paused")
		})
		muster.Run("call", "--nats", url, "declare.set.h1.a", `{"state":"offline"}`)
		if r := muster.Run("dead", "replay", "1", "--nats", url); r.Code != cli.OK || r.Out != "" || r.Err == "" { // a second replay is harmless
			t.Errorf("replayed again: %+v", r)
		}
		if r := muster.Run("dead", "replay", "--all", "--nats", url); r.Code != cli.OK || strings.Count(r.Out, "\n") != 2 {
			t.Errorf("replay --all: %+v", r)
		}
		if r := muster.Run("dead", "replay", "--all", "--nats", url); r.Code != cli.OK || r.Out != "" {
			t.Errorf("replay --all again: %+v", r)
		}
		natstest.Eventually(t, 20*time.Second, "no dead letter is left", func() bool {
			s, err := js.Stream(t.Context(), wire.StreamTriggers)
			return err == nil && s.CachedInfo().State.Msgs == 0
		})
		if l := list(); len(l) != 0 {
			t.Errorf("left: %q", l)
		}
	})
}

func TestDeadAndWatch_NotPermitted(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t, natstest.WithoutJetStream(), natstest.With(func(o *server.Options) {
			o.Users = []*server.User{{Username: "reader", Password: "pw", Permissions: &server.Permissions{
				Publish: &server.SubjectPermission{Allow: []string{"muster.declare.view.>"}},
			}}}
		}))
		url := strings.Replace(node.URL(), "//", "//reader:pw@", 1)
		for _, command := range [][]string{{"dead", "list"}, {"dead", "replay", "--all"}, {"watch", "service", "web"}} {
			began := time.Now()
			r := muster.Run(append(command, "--nats", url)...)
			if r.Code != cli.Refused || !strings.Contains(strings.ToLower(r.Err), "permissions violation") || strings.Count(r.Err, "\n") != 1 {
				t.Errorf("%v: %+v, want exit %d and the cause", command, r, cli.Refused)
			}
			if took := time.Since(began); took > 0 {
				t.Errorf("%v took %v", command, took)
			}
		}
	})
}
