package acceptance

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/internal/testing/tier"
	"muster/wire"
)

// restoreBackup also reconnects c.js.
func (c *appCluster) restoreBackup() {
	c.t.Helper()
	c.serverCluster.restoreBackup()
	c.js, _ = jetstream.New(c.connect(c.admin(0))) // fails only for invalid options
}

// A backup holds apps, files and secrets. After a restore the app is paused. Applying its newest file again
// downgrades no hive.
func TestApps_Restore(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	setSecret(t, c.nc, "db", "hunter22")
	dir, _ := c.writeProgram("v1")
	c.asOperator("apply", "-f", dir)
	pid := c.waitPID(0)
	c.asAdmin("backup", c.path("backup"))
	for _, version := range []string{"v2", "v3"} {
		c.writeProgram(version)
		c.asOperator("apply", "-f", dir)
		pid = c.waitPID(pid)
	}
	c.restoreBackup()
	c.startHive("h2", "--token", c.asAdmin("user", "add", "hive:h2"))
	setLabel(t, c.nc, "h2", "role", "web")
	waitApp(t, c.nc, "web", func(s *wire.AppStatus) bool { return s.State == wire.AppPaused && s.Hives == 2 })
	c.refused(3, "", "declare", "view", "h2", "--context", c.operator)
	c.asOperator("apply", "-f", dir)
	waitApp(t, c.nc, "web", appIs(wire.AppHealthy, 2, 2))
	program, _ := os.ReadFile(dir + "/program")
	if got, _ := os.ReadFile(c.path("h2/agents/web/program")); !bytes.Equal(got, program) || c.pid("h1", "web") != pid {
		t.Errorf("h2 has %d of %d bytes; the pid on h1 was %d and is %d", len(got), len(program), pid, c.pid("h1", "web"))
	}

	// A removal that stopped before it deleted the labels does not bring the agent back.
	labels, err := c.js.KeyValue(t.Context(), wire.BucketLabels)
	if err != nil {
		t.Fatal(err)
	}
	stored := retry(t, "read labels", func(ctx context.Context) (jetstream.KeyValueEntry, error) { return labels.Get(ctx, "h2") })
	marker := &nats.Msg{Subject: wire.KeySubject(wire.BucketWanted, "h2"), Header: nats.Header{
		wire.HeaderKVOperation: {wire.KVDelete}, wire.HeaderCEType: {wire.EventHiveDeclared}, wire.HeaderCELabels: {fmt.Sprint(stored.Revision())},
	}}
	if _, err := c.js.PublishMsg(t.Context(), marker); err != nil {
		t.Fatal(err)
	}
	waitApp(t, c.nc, "web", func(s *wire.AppStatus) bool { return s.State == wire.AppHealthy && s.Hives == 1 })
	c.startHive("h3", "--token", c.asAdmin("user", "add", "hive:h3"))
	setLabel(t, c.nc, "h3", "role", "web") // once h3 is declared, a pass has seen the removal
	retry(t, "view h3", func(ctx context.Context) (*wire.Declaration, error) { return client.Declare(c.nc).View(ctx, "h3") })
	c.refused(3, "", "declare", "view", "h2", "--context", c.operator)
}

// The backup has a declaration of h2, and none of h1. Applying the app again stops neither instance.
func TestApps_RestoreOfABackupWithoutTheApp(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	c.startHive("h2", "--token", c.asAdmin("user", "add", "hive:h2"))
	setLabel(t, c.nc, "h2", "role", "web")
	c.asOperator("declare", "create", "h2", "other", "--state", "offline")
	setSecret(t, c.nc, "db", "hunter22")
	c.asAdmin("backup", c.path("backup"))
	dir, _ := c.writeProgram("v1")
	c.asOperator("apply", "-f", dir)
	c.writeProgram("v2")
	c.asOperator("apply", "-f", dir)
	pids := func() [2]int { return [2]int{c.pid("h1", "web"), c.pid("h2", "web")} }
	before := pids()

	c.restoreBackup()
	c.asOperator("apply", "-f", dir)
	waitApp(t, c.nc, "web", appIs(wire.AppHealthy, 1, 2))
	if after := pids(); after != before {
		t.Errorf("the pids were %v, and are %v", before, after)
	}
}

// Restarting the app would take its hives back to the backup's version.
func TestApps_SecretSetAfterRestoreAdvisesNoRestart(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	setSecret(t, c.nc, "db", "hunter22")
	applyApp(t, c.nc, "web", webApp(`{"command":["sleep","600"],"env":{"DB":{"secret":"db"}}}`))
	c.asAdmin("backup", c.path("backup"))
	c.restoreBackup()
	if out := c.asOperator("secret", "set", "db", "-f", c.writeFile("value", "hunter23")); !strings.Contains(out, "apply your newest files") || strings.Contains(out, "app restart") {
		t.Errorf("secret set printed: %s", out)
	}
}
