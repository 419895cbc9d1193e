package acceptance

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// An agent waits for its first address, keeps the last known one through an outage and a reboot, and is
// reported while it holds one that is gone.
func TestApps_AddressOfAService(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	applyApp(t, c.nc, "web", webApp(`{"command":["sh","-c","echo $DB $(cat port) >>starts; echo $$ >pid; exec sleep 600"],`+
		`"env":{"DB":{"service":"db"},"PORT":{"service":"db","part":"port"}},"files":{"port":{"template":"{{PORT}}"}}}`))
	waitApp(t, c.nc, "web", func(s *wire.AppStatus) bool {
		return len(s.Agents) > 0 && strings.Contains(s.Agents[0].Detail, "no address of the service db is known yet")
	})
	c.asOperator("resolve", "define", "db", "--static", "a=127.0.0.1:1")
	waitApp(t, c.nc, "web", appIs(wire.AppHealthy, 1, 1))

	c.asOperator("resolve", "define", "db", "--static", "b=127.0.0.1:2")
	natstest.Eventually(t, clusterLimit, "status names the address that is gone", func() bool {
		p := c.run("status", "--context", c.operator)
		return p.exitCode == 1 && strings.Contains(p.out.String(), "holds the address 127.0.0.1:1 of the service db, which is gone")
	})

	c.stop(0, syscall.SIGTERM)
	c.hive.signal(syscall.SIGKILL)
	c.hive.waitExit(startLimit)
	killAgentsIn(c.path("h1"))
	c.startHive("h1", "--offline-start")
	c.waitFile("h1/agents/web/starts", "127.0.0.1:1 1\n127.0.0.1:2 2\n")
	c.start(0).waitReady()
	waitApp(t, c.nc, "web", appIs(wire.AppHealthy, 1, 1))
}

func TestApps_HostDiesDuringARelease(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	hives := map[string]*program{"h1": c.hive, "h2": c.startHive("h2", "--token", c.asAdmin("user", "add", "hive:h2", "--labels", "role=web"))}
	apply := func(version int) []string {
		return []string{"apply", "--context", c.operator, "-f", c.writeFile("web.yaml", fmt.Sprintf(`app: web
select: {role: web}
release: [sh, -c, 'echo $MUSTER_HIVE >>%s/releases; echo $PPID >%[1]s/shell; test $V != 2 || sleep 600']
config: {command: [sleep, 600], env: {V: %d}}
rollout: {healthy_for: 100ms}
`, c.dir, version))}
	}
	c.must(apply(1)...)
	waitApp(t, c.nc, "web", appIs(wire.AppHealthy, 1, 2))
	p := c.launch(apply(2)...)
	s := waitApp(t, c.nc, "web", func(s *wire.AppStatus) bool { return s.Runs[0].Version == 2 && s.Runs[0].State == wire.RunRunning })
	hive := s.Runs[0].Hive
	c.waitFile("releases", hive+"\n"+hive+"\n")
	hives[hive].signal(syscall.SIGKILL)
	if p.waitExit(clusterLimit) != 4 || !strings.Contains(p.err.String(), "run 2 on "+hive+" has an unknown outcome") {
		t.Errorf("exit %d: %s", p.exitCode, p.err)
	}
	text, _ := os.ReadFile(c.path("shell"))
	shell, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	if shell <= 1 || syscall.Kill(-shell, syscall.SIGKILL) != nil {
		t.Fatalf("cannot kill the release, process %d", shell)
	}
	c.startHive(hive)
	s = waitApp(t, c.nc, "web", func(s *wire.AppStatus) bool { return !s.Runs[0].Ended.IsZero() })
	if c.waitFile("releases", hive+"\n"+hive+"\n"); s.State != wire.AppFailed || s.Runs[0].State != wire.RunUnknown || s.Versions[0].Hives != 0 {
		t.Errorf("after the host's return: %+v", s)
	}
}

// The app has moved since the backup. Following the advice after the restore must not start a second copy.
func TestApps_RestoreKeepsTheLimit(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	c.startHive("h2", "--token", c.asAdmin("user", "add", "hive:h2", "--labels", "role=spare"))
	file := c.writeFile("web.yaml", "{app: web, select: {role: web}, max_hives: 1, config: "+pidWriter+", rollout: {healthy_for: 100ms}}")
	c.asOperator("apply", "-f", file)
	c.asAdmin("backup", c.path("backup"))
	setLabel(t, c.nc, "h2", "role", "web")
	move := []string{"declare", "label", "h1", "--labels", "role=spare", "--context", c.operator}
	c.refused(3, "starts the app, without the data", move...)
	c.must(append(move, "--prune")...)
	natstest.Eventually(t, clusterLimit, "the app has moved", func() bool { return c.pid("h2", "web") != 0 })

	c.restoreBackup()
	accept := []string{"declare", "accept", "h1", "-o", "table", "--context", c.operator}
	waitHive(t, c.nc, "h1", func(s *wire.HiveStatus) bool { return strings.Contains(s.Problem, "held") })
	c.refused(4, "max_hives", accept...)
	c.asOperator("apply", "-f", file, "--detach")
	waitApp(t, c.nc, "web", func(s *wire.AppStatus) bool { return strings.Contains(s.Message, "the app is on h1, h2") })
	c.refused(4, "max_hives", accept...)
	setLabel(t, c.nc, "h2", "role", "web")
	c.must(append(move, "--prune")...)
	waitHive(t, c.nc, "h1", func(s *wire.HiveStatus) bool { return s.Agents["web"].Wanted == wire.Offline })
	c.must(accept...)
	if waitApp(t, c.nc, "web", appIs(wire.AppHealthy, 1, 1)); c.pid("h1", "web") != 0 || c.pid("h2", "web") == 0 {
		t.Error("the app runs on h1, or does not run on h2")
	}
}
