package acceptance

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// A value that an agent no longer needs leaves the hive's disk, and never appears in the agent's logs.
func TestHive_ForgetsOldSecrets(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	const command = `"command":["sh","-c","echo with $DB.; echo $$ >pid; exec sleep 600"]`
	const withSecret = `{` + command + `,"env":{"DB":{"secret":"db"}},"files":{"key":{"secret":"db"}}}`
	isOnDisk := func(value string) (found bool) {
		err := filepath.WalkDir(c.path("h1"), func(path string, _ os.DirEntry, err error) error {
			text, _ := os.ReadFile(path) // a directory, or just deleted
			found = found || strings.Contains(string(text), value)
			return err
		})
		return found || err != nil
	}
	expectForgotten := func(value string) {
		t.Helper()
		waitHive(t, c.nc, "h1", isInSync)
		natstest.Eventually(t, startLimit, value+" is deleted", func() bool { return !isOnDisk(value) })
		if logs := c.asOperator("logs", "h1", "web"); strings.Contains(logs, value) || !strings.HasPrefix(logs, "with ********.\n") {
			t.Errorf("logs: %q", logs)
		}
	}
	setSecret(t, c.nc, "db", "hunter22")
	createAgent(t, c.nc, "h1", "web", wire.Config(withSecret))
	pid := c.waitPID(0)

	setSecret(t, c.nc, "db", "swordfish")
	c.asOperator("declare", "restart", "h1", "web")
	pid = c.waitPID(pid)
	expectForgotten("hunter22")

	c.asOperator("declare", "set", "h1", "web", "--config", `{`+command+`}`)
	pid = c.waitPID(pid)
	expectForgotten("swordfish")
	c.hive.signal(syscall.SIGKILL)
	c.hive.waitExit(startLimit)
	c.startHive("h1")
	expectForgotten("swordfish")

	// Going back fetches the value again. A stopped agent loses its installed copy too.
	c.asOperator("declare", "set", "h1", "web", "--config", withSecret)
	c.waitPID(pid)
	c.asOperator("declare", "set", "h1", "web", "--state", "offline", "--config", `{`+command+`}`)
	expectForgotten("swordfish")
}
