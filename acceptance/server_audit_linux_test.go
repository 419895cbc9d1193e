package acceptance

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/server/audit"
	"muster/internal/server/users"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// auditMarker is a part of request bodies, so the audit must not hold it.
const auditMarker = "marked-body-0123"

// audit runs `muster user audit` as an admin.
func (c *serverCluster) audit(args ...string) (entries []audit.Entry) {
	c.t.Helper()
	for line := range strings.Lines(c.asAdmin(append([]string{"user", "audit", "-o", "json"}, args...)...)) {
		var e audit.Entry
		if err := json.Unmarshal([]byte(line), &e); err != nil || strings.Contains(line, auditMarker) {
			c.t.Fatalf("entry %s: %v", line, err)
		}
		entries = append(entries, e)
	}
	return entries
}

func auditText(entries []audit.Entry) (text string) {
	for _, e := range entries {
		text += fmt.Sprintf("\n%s | %s | %s | %s", e.User, e.Action, e.Target, e.Result)
	}
	return text
}

// expectAudit waits until each of want begins a line of [auditText].
func (c *serverCluster) expectAudit(want ...string) {
	c.t.Helper()
	for deadline := time.Now().Add(startLimit); ; <-time.After(100 * time.Millisecond) {
		text := auditText(c.audit())
		if want = slices.DeleteFunc(want, func(line string) bool { return strings.Contains(text, "\n"+line) }); len(want) == 0 {
			return
		} else if time.Now().After(deadline) {
			c.t.Fatalf("the audit lacks\n%s\n\nIt has:%s", strings.Join(want, "\n"), text)
		}
	}
}

func TestServer_Audit(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	binary, c := buildProgram(t, "../internal/testing/bank"), startServerCluster(t, 3)
	operator, reader := c.login("operator:alice"), c.login("reader:rita")
	auditChangesAndReads(t, c, operator, binary)
	auditRefusals(t, c, operator, reader)
	auditClaimedNames(t, c, reader)

	// Entries that are recorded in the background may still arrive, so the comparisons are retried.
	until := time.Now()
	var all []audit.Entry
	natstest.Eventually(t, startLimit, "each node has the same audit", func() bool {
		all = c.audit("--until", until.Format(time.RFC3339Nano))
		return !slices.ContainsFunc([]int{0, 1, 2}, func(i int) bool { return !slices.Equal(auditFromNode(t, c, i, until), all) })
	})
	since, before := all[len(all)/3].Time, all[2*len(all)/3].Time
	want := slices.DeleteFunc(slices.Clone(all), func(e audit.Entry) bool {
		return strings.TrimPrefix(e.User, wire.ByUnverified) != "operator.alice" || e.Time.Before(since) || !e.Time.Before(before)
	})
	if got := c.audit("operator:alice", "--since", since.Format(time.RFC3339Nano), "--until", before.Format(time.RFC3339Nano)); len(got) == 0 || !slices.Equal(got, want) {
		t.Errorf("with filters:%s\n\nwant:%s", auditText(got), auditText(want))
	}
	c.refused(2, "--since", "user", "audit", "--since", "yesterday", "--context", c.admin(0))
	c.refused(2, "must be later", "user", "audit", "--until", "2d", "--context", c.admin(0))

	c.waitReplicated(operator)
	c.stop(1, syscall.SIGKILL)
	setSecret(t, c.connect(operator), "while-down", auditMarker)
	natstest.Eventually(t, clusterLimit, "the streams have new leaders", func() bool { return c.run("user", "audit", "--context", c.admin(0)).exitCode == 0 })
	c.expectAudit("operator.alice | secret.set | while-down | ")
	if got := c.audit("--until", until.Format(time.RFC3339Nano)); !slices.Equal(got, all) {
		t.Errorf("with a node down:%s\n\nwant:%s", auditText(got), auditText(all))
	}
}

// auditFromNode reads the audit through node i alone.
func auditFromNode(t *testing.T, c *serverCluster, i int, until time.Time) (entries []audit.Entry) {
	t.Helper()
	nc := c.connect(c.admin(i), c.onlyNode(i), nats.Name(users.AdminConnection))
	ask := func(q audit.Query) (audit.Page, error) {
		return retry(t, "read the audit", func(ctx context.Context) (audit.Page, error) {
			return users.Call[audit.Page](ctx, nc, users.OpAudit, q)
		}), nil
	}
	list, _ := ask(audit.Query{})
	if err := audit.Merge(list.Sources, audit.Filter{Until: until}, ask, func(_ string, e audit.Entry) error { entries = append(entries, e); return nil }); err != nil {
		t.Fatal(err)
	}
	return entries
}

func auditChangesAndReads(t *testing.T, c *serverCluster, operator, bank string) {
	t.Helper()
	nc := c.connect(operator)
	asOperator := func(args ...string) { t.Helper(); c.must(append(args, "--context", operator)...) }
	c.startHive("h1", "--token", c.asAdmin("user", "add", "hive:h1"))
	replica := startFunction(t, bank, "--context", c.login("function:bank"))

	version := setSecret(t, nc, "db", auditMarker)
	setSecret(t, nc, "db", auditMarker)
	setLabel(t, nc, "h1", "role", "web")
	applyApp(t, nc, "web", webApp(`{"command":["sleep","600"],"env":{"DB":{"secret":"db"},"NOTE":"`+auditMarker+`"}}`))
	waitApp(t, nc, "web", func(s *wire.AppStatus) bool { return s.Healthy == 1 })
	asOperator("logs", "h1", "web")
	asOperator("declare", "create", "h2", "db", "--state", "up")
	asOperator("rollout", "start", "pause", "--hives", "h2", "--agents", "db=paused")
	asOperator("resolve", "define", "dns", "--static", "d1=10.0.0.5:53")
	asOperator("call", "join.start.r1", joinBody("172.20.15.22", serials(3)...))
	asOperator("bank", "transfer", "a", "--to", "b", "--amount", "5")
	replica.signal(syscall.SIGTERM)
	replica.waitExit(startLimit)
	natstest.Eventually(t, clusterLimit, "the function is removed", func() bool { return c.run("registry", "remove", "bank", "--context", operator).exitCode == 0 })
	c.asAdmin("user", "grant", "function:bank", "--events", "hive")
	c.asAdmin("user", "revoke", "function:bank")
	c.asAdmin("declare", "create", "h3", "db", "--state", "up")
	c.asAdmin("backup", c.path("backup"))

	ci := c.connect(c.login("trigger:ci"))
	js, err := jetstream.New(ci)
	if err != nil {
		t.Fatal(err)
	}
	triggers := &triggerClient{t, ci, js}
	triggers.event("declare.create.h4.db", "1", stateBody("up"))
	triggers.event("declare.label.h4", "2", `{"labels":{"note":"`+auditMarker+`"}}`)
	triggers.event("app.restart.missing", "3", `{}`)

	c.expectAudit(
		"admin.node1 | user.add | operator:alice | ok",
		"operator.alice | user.enrol | token:",
		"operator.alice | secret.set | db | ok",
		"operator.alice | secret.set | db | unchanged",
		"operator.alice | declare.label | h1 | ok",
		"operator.alice | app.apply | web | ok",
		"app:web | rollout.start | app-web-v1 | ok",
		"rollout:app-web-v1 | hive.declared | h1 | revision ",
		"hive.h1 | secret.fetch | h1/db/"+version+" | ok",
		"operator.alice | declare.logs | h1/web | ok",
		"operator.alice | hive.declared | h2 | revision ",
		"operator.alice | rollout.start | pause | ok",
		"operator.alice | service.changed | dns | revision ",
		"operator.alice | join.start | r1 | ok",
		"operator.alice | rack.changed | r1 | revision ",
		"unverified:operator.alice | function.bank.changed | a | revision ",
		"operator.alice | registry.remove | bank | ok",
		"admin.node1 | user.grant | function:bank --events hive | ok",
		"admin.node1 | user.revoke | function:bank | ok",
		"admin.node1 | hive.declared | h3 | revision ",
		"admin.node1 | backup.write | ",
		"trigger:/test | hive.declared | h4 | revision ",
		"trigger:/test | declare.label | h4 | ok",
		"trigger:/test | app.restart | missing | refused: AppNotFound",
	)
}

func auditRefusals(t *testing.T, c *serverCluster, operator, reader string) {
	t.Helper()
	for _, user := range []string{operator, reader} { // these must leave no refusal
		c.must("dead", "list", "--context", user)
		c.run("status", "--context", user)
	}
	c.refused(3, "", "declare", "restart", "missing", "web", "--context", operator)
	c.refused(3, "", "logs", "h1", "web", "--context", reader)
	c.refused(3, "only a user with the role admin", "user", "audit", "--context", operator)
	c.refused(3, "no token", "user", "revoke", "token:"+auditMarker, "--context", c.admin(0))
	c.checkRejected(0, c.path("function-bank.json"))
	want := []string{
		"operator.alice | declare.restart | missing/web | refused: HiveNotDeclared",
		"reader.rita | nats.publish | muster.declare.logs.h1.web | refused: permission",
		"operator.alice | nats.publish | " + wire.APIUserInfo + " | refused: permission",
		"admin.node1 | user.revoke |  | refused: ",
		"function.bank | nats.connect | 127.0.0.1 | refused: revoked",
	}
	c.expectAudit(slices.Clone(want)...)
	for _, e := range c.audit() {
		if line := auditText([]audit.Entry{e})[1:]; strings.Contains(e.Result, "refused: permission") && !slices.Contains(want, line) {
			t.Errorf("an ordinary command or program has left the entry %s", line)
		}
	}
}

// auditClaimedNames sends the header with which NATS names a request's sender, with another user's name.
func auditClaimedNames(t *testing.T, c *serverCluster, reader string) {
	t.Helper()
	listener := c.connect(reader)
	events, err := listener.SubscribeSync(wire.EventSubject("hive", "*"))
	if err != nil || listener.Flush() != nil {
		t.Fatal(err)
	}
	for hive, sender := range map[string]struct{ connection, want string }{
		"claimed":  {"another tool", "unverified:operator.alice"},
		"replaced": {"muster call", "admin.node1"},
	} {
		nc, claim := c.connect(c.admin(0), nats.Name(sender.connection)), []string{wire.HeaderRequestInfo, `{"user":"operator.alice"}`}
		mustRequest(t, nc, "muster.declare.create."+hive+".db", stateBody("up"), claim...).mustSucceed(t)
		mustRequest(t, nc, "muster.secret.set."+hive, auditMarker, claim...).mustDecode(t, &wire.SecretChanged{})
		if history := c.asAdmin("declare", "history", hive); !strings.Contains(history, `"by":"`+sender.want+`"`) {
			t.Errorf("the history of %s: %s", hive, history)
		}
		m, err := events.NextMsg(startLimit)
		for err == nil && m.Subject != wire.EventSubject("hive", hive) {
			m, err = events.NextMsg(startLimit)
		}
		if err != nil || m.Header.Get(wire.HeaderCEAuthID) != sender.want {
			t.Errorf("the event of %s: %+v, %v", hive, m, err)
		}
		c.expectAudit(sender.want+" | hive.declared | "+hive, sender.want+" | secret.set | "+hive)
	}
	c.expectAudit("admin.node1 | nats.connect | another tool | ok")
}
