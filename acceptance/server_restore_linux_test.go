package acceptance

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// TestServerRestore_OneIntoThree takes a backup under load, changes the fleet further, and restores
// the backup into three nodes while the hives keep running.
func TestServerRestore_OneIntoThree(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	port := nodePorts(t)
	one := newServerCluster(t, 1, port)
	one.start(0).waitReady()
	operator, revokedBefore, revokedAfter := one.login("operator:alice"), one.login("reader:before"), one.login("reader:after")
	nc := one.connect(operator)
	hives := map[string]*program{}
	for _, hive := range []string{"same", "recreated", "destroyed"} {
		hives[hive] = one.startHive(hive, "--token", one.asAdmin("user", "add", "hive:"+hive))
		createAgent(t, nc, hive, "db", pidWriter)
		waitHive(t, nc, hive, isInSync)
	}
	const backend = `{"command":["sh","-c","echo $$ >pid; exec sleep 600"],"service":{"name":"web","address":":80"}}`
	createAgent(t, nc, "destroyed", "web", backend)
	one.asAdmin("declare", "set", "destroyed", "web", "--state", "destroyed")
	for _, hive := range []string{"recreated", "destroyed"} {
		one.asAdmin("declare", "set", hive, "db", "--state", "destroyed")
		waitHive(t, nc, hive, isInSync)
	}
	createAgent(t, nc, "silent", "a", "")
	one.asAdmin("call", "rollout.start.stuck", `{"hives":["silent"],"agents":{"a":{"state":"paused"}},"deadline":"1h"}`)
	one.asAdmin("user", "revoke", "reader:before")
	unused, history := one.asAdmin("user", "add", "reader:unused"), one.asAdmin("declare", "history", "recreated")

	// This trigger stays pending, so that the backup has it.
	js, err := jetstream.New(one.connect(one.admin(0)))
	if err == nil {
		_, err = js.PauseConsumer(t.Context(), wire.StreamTriggers, wire.DurableTriggers(wire.Declare), time.Now().Add(time.Hour))
	}
	if err == nil {
		_, err = js.Publish(t.Context(), "muster.trigger.declare.set.same.db", []byte(`{"specversion":"1.0","id":"1","source":"/ci","type":"t","data":{"state":"destroyed"}}`))
	}
	if err != nil {
		t.Fatal(err)
	}
	load := startChangeLoad(t, nc, 0)
	load.waitMore(t, 1200) // the hot hive overflows its history
	beforeBackup := load.acked()
	one.asAdmin("backup", one.path("backup"))
	load.waitMore(t, 50)
	load.stop()

	// The backup has the state "destroyed" for two agents that have data again.
	pids := map[string]int{}
	for hive := range hives {
		createAgent(t, nc, hive, "db", pidWriter)
		waitHive(t, nc, hive, isInSync)
		natstest.Eventually(t, startLimit, "the agent runs", func() bool { pids[hive] = one.pid(hive, "db"); return pids[hive] != 0 })
	}
	createAgent(t, nc, "destroyed", "web", backend)
	waitHive(t, nc, "destroyed", isInSync)
	one.asAdmin("user", "revoke", "reader:after")
	one.stop(0, syscall.SIGKILL)
	hives["recreated"].signal(syscall.SIGKILL) // it must remember what it ran
	hives["recreated"].waitExit(startLimit)
	one.startHive("recreated")

	three := newServerCluster(t, 3, port)
	three.secret = one.store(0) + "/secret"
	three.start(0)
	three.start(1)
	restoring := three.start(2, "--restore", one.path("backup"))
	three.waitReplicated(operator)
	if out := restoring.out.String(); !strings.Contains(out, "revoked since then are valid again") {
		t.Errorf("the restore printed:\n%s", out)
	}
	for i := range three.nodes { // new leaders must not repeat the restored revisions as events
		three.stop(i, syscall.SIGTERM)
		three.start(i)
		three.waitReplicated(operator)
	}
	admin := three.connect(three.admin(0))
	createAgent(t, nc, "after", "a", "")
	last := retry(t, "view", func(ctx context.Context) (*wire.Declaration, error) { return client.Declare(nc).View(ctx, "after") })
	checkStored(t, admin, append(beforeBackup, ackedChange{"after", "a", last.Revision}))
	_, oldEntries, _ := strings.Cut(history, "[")
	if now := three.asAdmin("declare", "history", "recreated"); !strings.HasSuffix(now, oldEntries) {
		t.Errorf("history after the restore:\n%s\nbefore:\n%s", now, history)
	}
	if status := three.asAdmin("rollout", "status", "stuck"); !strings.Contains(status, `"state":"paused"`) {
		t.Errorf("the rollout: %s", status)
	}
	three.connect(revokedAfter)
	three.checkRejected(1, revokedBefore)
	three.refused(3, "a restore voids all tokens", "login", unused, "--out", three.path("unused.json"))

	checkPIDs := func(names ...string) {
		t.Helper()
		for _, hive := range names {
			if now := one.pid(hive, "db"); now != pids[hive] {
				t.Fatalf("the pid on hive %s changed from %d to %d", hive, pids[hive], now)
			}
		}
	}
	waitHive(t, nc, "same", isInSync)
	for _, hive := range []string{"recreated", "destroyed"} {
		waitHive(t, nc, hive, func(s *wire.HiveStatus) bool {
			return !s.InSync && strings.Contains(s.Problem, "db would be destroyed")
		})
	}
	natstest.Eventually(t, startLimit, "a held agent is a backend of its last service again", func() bool {
		out, _ := runQuietly("resolve", "lookup", "web", "--context", operator)
		return strings.Contains(out, "destroyed-web")
	})
	if dead := three.asAdmin("dead", "list"); !strings.Contains(dead, "muster.dead.declare.set.same.db") {
		t.Errorf("the pending trigger is not a dead letter: %q", dead)
	}
	checkPIDs("same", "recreated", "destroyed")
	createAgent(t, nc, "recreated", "db", pidWriter) // correcting the declaration keeps the data
	three.must("declare", "accept", "destroyed", "--context", operator)
	waitHive(t, nc, "recreated", isInSync)
	waitHive(t, nc, "destroyed", isInSync)
	checkPIDs("same", "recreated")
	if _, err := os.Stat(one.path("destroyed/agents/db")); err == nil {
		t.Error("the accepted declaration was not applied")
	}

	// A hive that enrolled with one node can now start without it.
	natstest.Eventually(t, startLimit, "the hive saves the new nodes", func() bool {
		text, _ := os.ReadFile(one.path("same/user.json"))
		return strings.Contains(string(text), three.hosts[1]) && strings.Contains(string(text), three.hosts[2])
	})
	three.stop(0, syscall.SIGKILL)
	hives["same"].signal(syscall.SIGKILL)
	hives["same"].waitExit(startLimit)
	one.startHive("same").waitLog("msg=connected")
}

// TestServerRestore_FromOwnNATS moves a fleet from NATS with `muster perms` to `muster server`.
func TestServerRestore_FromOwnNATS(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	own := startAuthServer(t, "conf", "", "function:all", "operator", "admin", "hive:h1")
	c := newServerCluster(t, 1, nodePorts(t))
	launch(t, own.argsAs("function.all", "serve", "--http", "127.0.0.1:0")...).waitReady()
	hive := c.startHive("h1", own.argsAs("hive.h1", "--name", "h1")...)
	operator := own.connect("operator.operator")
	createAgent(t, operator, "h1", "db", pidWriter)
	waitHive(t, operator, "h1", isInSync)
	natstest.Eventually(t, startLimit, "the agent runs", func() bool { return c.pid("h1", "db") != 0 })
	pid := c.pid("h1", "db")
	c.refused(3, "not run by muster server", own.argsAs("admin.admin", "user", "list")...)
	c.must(own.argsAs("admin.admin", "backup", c.path("backup"))...)

	restored := c.start(0, "--restore", c.path("backup"))
	restored.waitReady()
	if !strings.Contains(restored.out.String(), "No users were restored") {
		t.Errorf("the restore printed:\n%s", restored.out)
	}
	hive.signal(syscall.SIGTERM)
	hive.waitExit(startLimit)
	c.startHive("h1", "--token", c.asAdmin("user", "add", "hive:h1"))
	waitHive(t, c.connect(c.login("operator")), "h1", isInSync)
	if now := c.pid("h1", "db"); now != pid {
		t.Errorf("the agent's pid changed from %d to %d", pid, now)
	}
}

// A restore that fails halfway never leads to a cluster with half of the data.
func TestServerRestore_Interrupted(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	createAgent(t, c.connect(c.admin(0)), "h1", "db", "")
	c.asAdmin("backup", c.path("backup"))
	c.stop(0, syscall.SIGTERM)

	second := newServerCluster(t, 1, 0)
	second.hosts, second.secret = c.hosts, c.store(0)+"/secret"
	// NATS rejects the events stream, which comes last.
	intact := filesUnder(t, c.dir)[c.path("backup")]
	unsigned := asReleased(t, intact) // or the edit would be refused at once
	broken := c.writeFile("broken", editBackup(t, unsigned, fmt.Sprintf(`"discard":"old","max_age":%d`, 30*24*time.Hour), `"max_age":1`))
	second.refused(6, "restore stream "+wire.StreamEvents, second.nodeArgs(0, "--restore", broken)...)
	second.refused(2, "a restore was interrupted", second.nodeArgs(0)...)
	second.nodes[0] = second.launchWith(strings.NewReader(intact), nil, second.nodeArgs(0, "--restore", "-")...)
	second.waitReady()
	if view := second.asAdmin("declare", "view", "h1"); !strings.Contains(view, `"db"`) {
		t.Errorf("the declaration: %s", view)
	}
}
