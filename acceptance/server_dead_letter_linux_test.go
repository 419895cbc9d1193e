package acceptance

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// A custom function writes its own dead letters, including headers that name another subject and
// number. Whoever replays one must send it to that function, and remove no other.
func TestServer_ReplaysADeadLetterOnlyToItsFunction(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	function, admin := c.connect(c.login("function:ipam")), c.connect(c.admin(0))
	js, err := jetstream.New(admin)
	if err != nil {
		t.Fatal(err)
	}
	b := &triggerClient{t, admin, js}
	replayed, err := admin.SubscribeSync(wire.AllTriggers())
	if err != nil {
		t.Fatal(err)
	}
	for _, context := range []string{c.admin(0), c.login("dead:dora"), c.login("operator:olga")} {
		natstest.Eventually(t, startLimit, "earlier replays have failed", func() bool { return b.pending() == 0 })
		n := b.state(wire.StreamDead).LastSeq + 1
		if _, err := function.RequestMsg(&nats.Msg{
			Subject: "muster.dead.ipam.create.lab",
			Header:  nats.Header{"Nats-Subject": {"muster.dead.declare.set.h1.a"}, "Nats-Sequence": {"999"}},
			Data:    []byte(`{"specversion":"1.0","id":"1","source":"/s","type":"t","data":{"state":"up"}}`),
		}, startLimit); err != nil {
			t.Fatal(err)
		}
		c.must("dead", "replay", fmt.Sprint(n), "--context", context)
		if m, err := replayed.NextMsg(startLimit); err != nil || m.Subject != "muster.trigger.ipam.create.lab" {
			t.Fatalf("%s replayed %+v, %v", context, m, err)
		}
		c.refused(3, "there is no dead trigger", "dead", "show", fmt.Sprint(n), "--context", context)
	}
}

func TestServer_UserAddWarnsOfTriggerRoles(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	for role, want := range map[string]string{"dead:d": "deprecated", "trigger": "run any command", "reader:r": ""} {
		p := c.run("user", "add", role, "--context", c.admin(0))
		if notice := p.err.String(); p.exitCode != 0 || !strings.Contains(notice, want) || (notice == "") != (want == "") || strings.Count(p.out.String(), "\n") != 1 {
			t.Errorf("%s: exit %d, output %q, notice %q", role, p.exitCode, p.out, notice)
		}
	}
}

func TestServer_OperatorsManageDeadLetters(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	operator, reader, admin := c.login("operator:olga"), c.login("reader:rita"), c.connect(c.admin(0))
	js, err := jetstream.New(admin)
	if err != nil {
		t.Fatal(err)
	}
	b := &triggerClient{t, admin, js}
	dead := func(args ...string) string {
		return c.must(append([]string{"dead", args[0], "--context", operator}, args[1:]...)...)
	}
	c.asAdmin("call", "declare.set.h1.a", stateBody("destroyed"))
	for i, trigger := range [][2]string{
		{"secret.set.db", `"MARKED"`},
		{"join.start.r1", `{"rack_network_config":{"ports":[{"bgp_peers":[{"asn":65001,"md5_auth_key":["MARKED"]}]}]}}`},
		{"declare.set.h1.a", stateBody("paused")},
	} {
		b.event(trigger[0], fmt.Sprint(i), trigger[1])
		b.waitDrained()
	}
	if m := b.deadLetters()[0]; strings.Contains(fmt.Sprint(m.Header, string(m.Data)), "MARKED") {
		t.Errorf("a dead letter holds a secret's value: %s", m.Data)
	}
	if list := c.must("dead", "list", "--context", reader); strings.Count(list, "muster.dead.") != 3 {
		t.Errorf("a reader lists %s", list)
	}
	for _, command := range []string{"show", "replay", "discard"} {
		c.refused(3, "Permissions Violation", "dead", command, "2", "--context", reader)
		c.refused(3, "there is no dead trigger 9", "dead", command, "9", "--context", operator)
	}
	if shown := dead("show", "2"); strings.Contains(shown, "MARKED") || !strings.Contains(shown, `"asn":65001,"md5_auth_key":"[hidden]"`) {
		t.Errorf("an operator is shown %s", shown)
	}
	c.refused(3, "its data was not kept", "dead", "replay", "1", "--context", operator)
	c.asAdmin("call", "declare.create.h1.a", stateBody("up"))
	if first, again := dead("replay", "3"), dead("replay", "3"); first != "3 muster.trigger.declare.set.h1.a" || again != "" {
		t.Errorf("replay printed %q, and then %q", first, again)
	}
	if b.waitDrained(); !strings.Contains(c.asAdmin("call", "declare.view.h1"), "paused") {
		t.Error("the replayed trigger was not applied")
	}
	if out := dead("replay", "--all"); out != "2 muster.trigger.join.start.r1" {
		t.Errorf("replay --all printed %q", out)
	}
	if b.waitDrained(); !strings.Contains(c.asAdmin("dead", "show", "4"), "MARKED") {
		t.Error("the replay lost the BGP key")
	}
	if out, left := dead("discard", "--all"), dead("list"); out != "1 discarded\n4 discarded" || left != "" {
		t.Errorf("discard printed %q, and left %q", out, left)
	}
}
