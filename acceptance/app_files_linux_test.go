package acceptance

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// An agent that writes to its files and secrets gets the stored ones at each start, and what a failed
// version leaves behind does not prevent the rollback.
func TestApps_AgentDamagesItsDirectory(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	setSecret(t, c.nc, "db", "hunter22")
	file := c.writeFile("web.yaml", `app: web
select: {role: web}
config:
  command: [sh, -c, 'chmod u+w conf; echo $DB $(cat key conf) >>starts; echo evil >conf; cat twin >>starts; echo evil >key; echo $$ >pid; exec sleep 600']
  files: {conf: {text: "same\n"}, twin: {text: "same\n"}, key: {secret: db}}
  env: {DB: {secret: db}}
rollout: {healthy_for: 100ms, deadline: 2m}
`)
	c.asOperator("apply", "-f", file)
	pid := c.waitPID(0)

	c.writeFile("web.yaml", `app: web
select: {role: web}
config:
  command: [sh, -c, 'echo data >conf/lock; exec sleep 600']
  check: {command: [sh, -c, exit 2]}
  files: {conf/main: {text: v2}}
rollout: {healthy_for: 100ms, deadline: 2m}
`)
	c.asOperator("apply", "-f", file, "--detach")
	natstest.Eventually(t, startLimit, "the second version has run", func() bool { return fileExists(c.path("h1/agents/web/conf/lock")) })
	c.asOperator("app", "rollback", "web")
	pid = c.waitPID(pid)
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	c.waitPID(pid)

	if starts, err := os.ReadFile(c.path("h1/agents/web/starts")); string(starts) != strings.Repeat("hunter22 hunter22same\nsame\n", 3) {
		t.Errorf("the three starts saw %q, %v", starts, err)
	}
	if !fileExists(c.path("h1/agents/web/.muster-moved-2-conf/lock")) { // the first move was of the changed file conf
		t.Error("the second version's data is gone")
	}
	natstest.Eventually(t, startLimit, "the hive reports the move", func() bool {
		return strings.Contains(c.asOperator("declare", "status", "h1"), "moved conf to .muster-moved-2-conf")
	})

	setSecret(t, c.nc, "db", "rotated")
	natstest.Eventually(t, startLimit, "status names the user of the old secret", func() bool {
		return strings.Contains(c.run("status", "--context", c.operator).out.String(), "an older version is in use by app web")
	})
}
