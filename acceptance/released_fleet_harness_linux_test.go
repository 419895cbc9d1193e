package acceptance

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
	"muster/wire"
)

// mixedFleet is `muster server` and its hives, all started from one release. old and current are
// the same cluster, and differ in the binary with which they run nodes, hives and commands.
type mixedFleet struct {
	t            *testing.T
	old, current *serverCluster
	operator     string // the operator's context
	nc           *nats.Conn
	hiveNames    []string
	hives        map[string]*program
	starts       map[string][]string // the expected starts, by "hive/agents/app"
}

// eachNodeRelease runs a test for each release that has `muster server`.
func eachNodeRelease(t *testing.T, test func(t *testing.T, release string)) {
	t.Parallel()

	for _, release := range releasesFrom(thirdRelease) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			test(t, release)
		})
	}
}

// startMixedFleet starts the nodes, and hives with the label role=web. The secret db is "first".
func startMixedFleet(t *testing.T, release string, nodes int, hives ...string) *mixedFleet {
	t.Helper()
	binary := buildReleased(t, release)
	f := &mixedFleet{t: t, current: newServerCluster(t, nodes, nodePorts(t)), hiveNames: hives, hives: map[string]*program{}, starts: map[string][]string{}}
	f.old = new(*f.current)
	f.old.binary = binary
	for i := range nodes {
		f.old.start(i)
	}
	f.old.waitReady()
	f.operator = f.old.login("operator:alice")
	f.nc = f.old.connect(f.operator, nats.MaxReconnects(-1))
	for _, hive := range hives {
		f.hives[hive] = f.old.startHive(hive, "--token", f.old.asAdmin("user", "add", "hive:"+hive))
		setLabel(t, f.nc, hive, "role", "web")
		createAgent(t, f.nc, hive, "idle", "")
		f.waitReport(hive, time.Time{})
	}
	setSecret(t, f.nc, "db", "first")
	return f
}

// command runs a command of c's binary as the operator. It must succeed.
func (f *mixedFleet) command(c *serverCluster, args ...string) string {
	f.t.Helper()
	return c.must(append(args, "--context", f.operator)...)
}

// replaceNode restarts node i on its store, with c's binary.
func (f *mixedFleet) replaceNode(c *serverCluster, i int) {
	f.t.Helper()
	c.stop(i, syscall.SIGTERM)
	c.start(i)
	c.waitReady()
}

// restore replaces the only node by a current one that starts from a backup.
func (f *mixedFleet) restore(backup string, flags ...string) {
	f.t.Helper()
	c := f.current
	c.stop(0, syscall.SIGKILL)
	if c.secret == "" {
		c.secret = c.writeFile("secret", readLines(f.t, c.store(0)+"/secret")[0])
	}
	if err := os.RemoveAll(c.store(0)); err != nil {
		f.t.Fatal(err)
	}

	flags = append(flags, "--restore", backup)
	c.start(0, flags...).waitReady()
}

// upgradeHive restarts a hive on its store, with the current binary.
func (f *mixedFleet) upgradeHive(hive string) {
	f.t.Helper()
	terminate(f.hives[hive])
	stopped := time.Now()
	f.hives[hive] = f.current.startHive(hive)
	f.waitReport(hive, stopped)
}

func (f *mixedFleet) waitReport(hive string, after time.Time) {
	f.t.Helper()
	waitHive(f.t, f.nc, hive, func(s *wire.HiveStatus) bool { return s.ReportedAt != nil && s.ReportedAt.After(after) })
}

// quickRollout holds the rollout settings of a version that is expected to succeed.
const quickRollout = "deadline: 2m"

// appFile writes a version of an app, and returns the path of its document. The app has a program of two
// chunks, a text file, and the secret db as a file and a variable. Each start appends what it got to the
// file "starts". Its check is inconclusive while the version is blocked.
func (f *mixedFleet) appFile(app, version, rollout string) string {
	f.old.writeFile(app+".sh", fmt.Sprintf("#!/bin/sh\necho %s $(cat conf/version) $DB $(cat key) >>starts; echo started; echo $$ >pid; exec sleep 600\n%s\n",
		version, strings.Repeat("#", wire.FileChunk)))
	return f.old.writeFile(app+".yaml", fmt.Sprintf(`app: %[1]s
select: {role: web}
config:
  command: [./program]
  files:
    program: {from: %[1]s.sh, executable: true}
    conf/version: {text: %[2]s}
    key: {secret: db}
  env: {DB: {secret: db}}
  check: {command: [sh, -c, 'test ! -e %[3]s && test "$(cat /proc/$(cat pid)/comm)" = sleep || exit 2']}
  service: {name: %[1]s, address: ":8080", drain: 10ms}
rollout: {steps: [1, 100%%], healthy_for: 100ms, %[4]s}
`, app, version, f.blocker(app, version), rollout))
}

// blocker returns the file that keeps a version from becoming healthy while it exists.
func (f *mixedFleet) blocker(app, version string) string {
	return f.old.path("block-" + app + "-" + version)
}

// ship applies a version of the app web with c's binary, and checks that every hive starts it.
func (f *mixedFleet) ship(c *serverCluster, version, secret string) {
	f.t.Helper()
	f.command(c, "apply", "-f", f.appFile("web", version, quickRollout))
	f.wantStart("web", version, secret, f.hiveNames...)
}

// change runs `muster app OP web` with c's binary, and checks what every hive then starts.
func (f *mixedFleet) change(c *serverCluster, op, version, secret string) {
	f.t.Helper()
	f.command(c, "app", op, "web")
	f.command(c, "watch", "app", "web")
	f.wantStart("web", version, secret, f.hiveNames...)
}

// wantStart waits until the app has been started once more on these hives, with this version and secret.
func (f *mixedFleet) wantStart(app, version, secret string, hives ...string) {
	f.t.Helper()
	for _, hive := range hives {
		dir := hive + "/agents/" + app
		f.starts[dir] = append(f.starts[dir], strings.Join([]string{version, version, secret, secret}, " "))
	}
	f.checkStarts(app)
}

// checkStarts checks that the app has had exactly the expected starts, and that the last one still runs.
func (f *mixedFleet) checkStarts(app string) {
	f.t.Helper()
	for _, hive := range f.hiveNames {
		dir := hive + "/agents/" + app
		var got []string
		natstest.Eventually(f.t, clusterLimit, fmt.Sprintf("%s runs after the starts %q", dir, f.starts[dir]), func() bool {
			got = readLines(f.t, f.old.path(dir+"/starts"))
			return len(got) >= len(f.starts[dir]) && f.old.pid(hive, app) != 0
		})
		if !slices.Equal(got, f.starts[dir]) {
			f.t.Fatalf("%s had the starts %q, want %q", dir, got, f.starts[dir])
		}
	}
}

// checkHealthy checks that the app is healthy and registered on every hive, with no further start.
func (f *mixedFleet) checkHealthy(app string) {
	f.t.Helper()
	f.checkHealthyWithNotice(app, "")
}

// checkHealthyWithNotice is checkHealthy for an app whose message has the notice, or is empty for "".
func (f *mixedFleet) checkHealthyWithNotice(app, notice string) {
	f.t.Helper()
	waitApp(f.t, f.nc, app, func(s *wire.AppStatus) bool {
		return s.State == wire.AppHealthy && s.Healthy == len(f.hiveNames) && strings.Contains(s.Message, notice) && (s.Message == "") == (notice == "")
	})
	natstest.Eventually(f.t, startLimit, "every hive is a backend of "+app, func() bool {
		return strings.Count(string(f.request("resolve.lookup."+app, "").raw), "-"+app+`"`) == len(f.hiveNames)
	})
	f.checkStarts(app)
}

// waitAllHealthy waits until `muster status` of c's binary finds nothing that needs attention.
func (f *mixedFleet) waitAllHealthy(c *serverCluster) {
	f.t.Helper()
	for end := time.Now().Add(startLimit); ; <-time.After(time.Second) {
		if p := c.run("status", "--context", f.operator); p.exitCode == 0 {
			return
		} else if time.Now().After(end) {
			f.t.Fatalf("status exits with %d:\n%s%s", p.exitCode, p.out, p.err)
		}
	}
}

// request sends a request to "muster."+op as the operator, and retries it while the error is retryable.
func (f *mixedFleet) request(op, body string, headers ...string) parsedReply {
	f.t.Helper()
	a, err := requestOp(f.nc, op, body, headers...)
	if err != nil {
		f.t.Fatalf("%s: %v", op, err)
	}
	return a
}
