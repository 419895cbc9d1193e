package acceptance

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Rollout settings of the observed app.
const (
	canaryRollout  = "steps: [1, 100%], healthy_for: 2s, deadline: 15s, on_failure: rollback"
	haltingRollout = "healthy_for: 2s, deadline: 15s"
	patientRollout = "healthy_for: 2s, deadline: 2m"
	defaultRollout = ""
)

// appLimit is how long the app may take to reach a state.
const appLimit = 3 * time.Minute

// appOperator runs the app "web" on `muster server` with the muster command, and makes the world around
// it fail. Its appWatcher judges everything that follows.
type appOperator struct {
	*appWatcher
	cluster *serverCluster
	context string

	versions []string // all that were shipped
	password string   // the one that the database accepts
	actions  []string
}

// startAppOperator returns once the first version serves on all hives.
func startAppOperator(t *testing.T, hives, budget int, version string) *appOperator {
	c := startServerCluster(t, 1)
	o := &appOperator{cluster: c, context: c.login("operator:alice")}
	o.appWatcher = &appWatcher{webFleet: newWebFleetOn(t, c.connect(o.context), hives), world: t.TempDir()}
	o.judge = appJudge{budget: budget, allowance: min(delayAllowance(), 10*time.Second), passwords: map[string]bool{}, killed: map[int]bool{}}
	token := c.asAdmin("user", "add", "hive", "--uses", fmt.Sprint(hives), "--labels", "role=web")
	for _, h := range o.hives {
		h.connection = []string{"--token", token}
		h.start()
		o.judge.hives = append(o.judge.hives, h.name)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("actions:\n%s", strings.Join(o.actions, "\n"))
		}
	})
	o.watch()
	for _, h := range o.hives {
		h.process.waitLog("msg=connected")
	}
	o.rotate()
	o.ship(version, patientRollout)
	o.expectHealthy(version)
	return o
}

func (o *appOperator) did(format string, args ...any) {
	o.locked(func() {
		o.note(time.Now(), "> "+format, args...)
		o.actions = append(o.actions, o.timeline[len(o.timeline)-1])
	})
}

func (o *appOperator) record(events *[]operatorEvent, hive string, build appBuild) {
	o.locked(func() { *events = append(*events, operatorEvent{time.Now(), hive, build}) })
}

func (o *appOperator) fatal(format string, args ...any) {
	o.t.Helper()
	o.fail(fmt.Errorf(format, args...))
	o.t.FailNow()
}

// try runs a command, which Muster may refuse.
func (o *appOperator) try(args ...string) (output string, err error) {
	o.did("muster %s", strings.ReplaceAll(strings.Join(args, " "), o.cluster.dir+"/", ""))
	output, err = runQuietly(append(args, "--context", o.context, "--timeout", "20s")...)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		o.did("  %v: %s", err, tail(strings.TrimSpace(string(exit.Stderr)), 300))
	}
	return output, err
}

// must repeats a command until it succeeds, which may take a moment after the server has started.
func (o *appOperator) must(args ...string) string {
	o.t.Helper()
	for end := time.Now().Add(startLimit); ; o.pause(time.Second) {
		if output, err := o.try(args...); err == nil {
			return output
		} else if time.Now().After(end) {
			o.fatal("muster %s: %v: %s", args, err, output)
		}
	}
}

// await reports whether done became true within the limit. done runs under the lock, and sees only a
// status and probes that are newer than the call. await ends a test that has failed.
func (o *appOperator) await(limit time.Duration, done func() bool) (ok bool) {
	for start := time.Now(); !ok && time.Since(start) < limit; <-time.After(50 * time.Millisecond) {
		if o.t.Failed() {
			o.t.FailNow()
		}
		o.locked(func() { ok = o.statusAt.After(start) && o.probedUntil().After(start) && done() })
	}
	return ok
}

func (o *appOperator) pause(d time.Duration) { o.await(d, func() bool { return false }) }

func (o *appOperator) expect(what string, done func() bool) {
	o.t.Helper()
	if !o.await(appLimit, done) {
		o.fatal("waited %v until %s", appLimit, what)
	}
}

// countServing counts the hives that serve a build. The caller holds the lock.
func (o *appOperator) countServing(build appBuild) (n int) {
	for _, i := range o.serving {
		if i != nil && build.matches(i.appBuild) {
			n++
		}
	}
	return n
}

func (o *appOperator) isSettled() bool {
	return o.status.State != "updating" && o.status.State != "rolling_back"
}

// expectHealthy waits until the app is healthy, and all hives serve the version with the valid password.
func (o *appOperator) expectHealthy(version string) {
	o.t.Helper()
	o.expect(fmt.Sprintf("the app is healthy with %s and %s", version, o.password), func() bool {
		return o.status.State == "healthy" && o.countServing(appBuild{version, o.password}) == len(o.hives)
	})
}

// expectFailed waits until the app has failed and any rollback has ended, and returns the message.
func (o *appOperator) expectFailed() (message string) {
	o.t.Helper()
	o.expect("the app has failed", func() bool { message = o.status.Message; return o.status.State == "failed" })
	o.expect("that status is judged", func() bool { return true })
	return message
}

func appSettings(version string) string { return "settings of " + version }

// ship writes the files of a version, and applies them. The fault "migrate" makes the version break all
// earlier ones when it starts. See webapp for the others.
func (o *appOperator) ship(version, rollout string) {
	o.t.Helper()
	if !slices.Contains(o.versions, version) {
		o.versions = append(o.versions, version)
	}
	breaks, stop := "", ""
	switch faultOf(version) {
	case "migrate":
		breaks = strings.Join(o.versions[:slices.Index(o.versions, version)], " ")
	case "slow":
		stop, rollout = "stop: {timeout: 1m}", strings.Replace(rollout, "deadline: 15s", "deadline: 2m", 1) // it must cover the stop
	}
	o.cluster.writeFile("settings", appSettings(version))
	o.cluster.writeFile("web.yaml", fmt.Sprintf(`app: web
select: {role: web}
config:
  command: [%q]
  files: {a.conf: {from: settings}, b.conf: {from: settings}, password: {secret: db}}
  env: {VERSION: %q, FAULT: %q, BREAKS: %q, WORLD: %q, PORT: %d, DB_PASSWORD: {secret: db}}
  check: {http: "http://:%[6]d/", timeout: %v, strict: true}
  service: {name: web, address: ":%[6]d", drain: 100ms}
  %[8]s
rollout: {max_unhealthy: %d, %s}
`, o.app, version, faultOf(version), breaks, o.world, o.port, webCheckTimeout, stop, o.judge.budget, rollout))
	o.did("write %s with the rollout {%s}", version, rollout)
	o.apply()
}

// apply applies the files as they are.
func (o *appOperator) apply() {
	o.t.Helper()
	o.record(&o.judge.requests, "", appBuild{version: o.versions[len(o.versions)-1]})
	o.must("apply", "-f", o.cluster.path("web.yaml"), "--yes", "--detach")
}

func (o *appOperator) restart() {
	o.t.Helper()
	o.record(&o.judge.requests, "", appBuild{password: o.password})
	o.must("app", "restart", "web")
}

// rollBack may be refused, for example if there is no earlier version.
func (o *appOperator) rollBack(flags ...string) {
	o.record(&o.judge.requests, "", appBuild{})
	_, _ = o.try(append([]string{"app", "rollback", "web"}, flags...)...)
}

func (o *appOperator) writeWorld(name, text string) {
	path := o.world + "/" + name
	if err := os.WriteFile(path+".new", []byte(text), 0o600); err != nil {
		o.t.Fatal(err)
	} else if err := os.Rename(path+".new", path); err != nil {
		o.t.Fatal(err)
	}
}

// rotate changes the database's password and sets the secret. Running instances stay connected.
func (o *appOperator) rotate() {
	o.locked(func() {
		o.password = fmt.Sprint("password", len(o.judge.passwords)+1)
		o.judge.passwords[o.password] = true
	})
	o.did("the database accepts only %s", o.password)
	o.writeWorld("password", o.password)
	o.setSecret()
}

func (o *appOperator) setSecret() {
	var reply struct{ Version string }
	if err := json.Unmarshal([]byte(o.must("secret", "set", "db", "-f", o.cluster.writeFile("password", o.password))), &reply); err != nil {
		o.t.Fatal(err)
	}
	o.locked(func() { o.secrets[reply.Version] = o.password })
}

// breakAll makes versions stop working, or keeps the app from starting on hives.
func (o *appOperator) breakAll(names ...string) {
	o.did("break %s", names)
	for _, name := range names {
		o.writeWorld("broken-"+name, "")
	}
}

// repairHost ends the host's local fault, and turns it on if it is off.
func (o *appOperator) repairHost(h *webHive) {
	if os.Remove(o.world+"/broken-"+h.name) == nil {
		o.did("repair %s", h.name)
	}
	if !h.process.running() {
		o.did("start hive %s", h.name)
		h.start()
		o.record(&o.judge.disconnects, h.name, appBuild{})
	}
}

func (o *appOperator) killApp(h *webHive) {
	o.did("kill the app on %s", h.name)
	for pid := range h.apps() {
		o.locked(func() { o.judge.killed[pid] = true })
		_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited already
	}
}

func (o *appOperator) killHive(h *webHive) {
	o.did("kill hive %s", h.name)
	o.record(&o.judge.disconnects, h.name, appBuild{})
	h.kill()
}

func (o *appOperator) restartHive(h *webHive) {
	o.killHive(h)
	h.start()
}

// restartServer kills the server, calls whileDown, and starts the server with the given flags.
func (o *appOperator) restartServer(whileDown func(), flags ...string) {
	o.did("restart the server %s", flags)
	o.record(&o.judge.disconnects, "", appBuild{})
	o.cluster.stop(0, syscall.SIGKILL)
	whileDown()
	o.cluster.start(0, flags...)
	o.cluster.waitReady()
	o.record(&o.judge.disconnects, "", appBuild{})
}

func (o *appOperator) backUp() {
	o.did("muster backup")
	_ = os.Remove(o.cluster.path("backup")) // there may be none
	o.cluster.asAdmin("backup", o.cluster.path("backup"))
}

// restore replaces the server by one with the last backup.
func (o *appOperator) restore() {
	c := o.cluster
	o.record(&o.judge.requests, "", appBuild{})
	o.restartServer(func() {
		if c.secret == "" {
			c.secret = c.writeFile("secret", strings.Join(readLines(o.t, c.store(0)+"/secret"), "\n"))
		}
		if err := os.RemoveAll(c.store(0)); err != nil {
			o.t.Fatal(err)
		}
	}, "--restore", c.path("backup"))
}

// advisedCommand matches the changing commands that Muster suggests.
var advisedCommand = regexp.MustCompile(`muster (declare accept h\d+|rollout resume app-[\w-]+|app (?:resume|rollback|restart) web)`)

// readAdvice runs `muster status`, has its headline judged, and returns the commands that it suggests.
func (o *appOperator) readAdvice() (commands []string) {
	sent := time.Now()
	output, _ := runQuietly("status", "--context", o.context, "-o", "json") // it exits with 1 if something needs attention
	if strings.Contains(output, "All is well") {
		o.locked(func() { o.claim(appClaim{text: "All is well", sent: sent, received: time.Now()}) })
	}
	for _, m := range advisedCommand.FindAllStringSubmatch(output, -1) {
		if !slices.Contains(commands, m[1]) {
			commands = append(commands, m[1])
		}
	}
	return commands
}

// followAdvice runs the first command that `muster status` suggests, and reports whether there was one.
func (o *appOperator) followAdvice() bool {
	commands := o.readAdvice()
	if len(commands) == 0 {
		return false
	}
	args := strings.Fields(commands[0])
	if args[1] == "accept" {
		o.record(&o.judge.accepted, args[2], appBuild{})
	}
	o.record(&o.judge.requests, "", appBuild{})
	_, _ = o.try(args...) // the advice may be out of date by now
	return true
}

// revive waits until the app is dead, and then runs a command that asks for a good version with the
// default settings. A hive must start that version within 5 s, and serve it within a minute.
func (o *appOperator) revive(version string, command func()) {
	o.t.Helper()
	startWithin, want := 5*time.Second+o.judge.allowance, appBuild{version, o.password}
	o.expect("the app is dead", func() bool { return o.countServing(appBuild{}) == 0 })
	asked := time.Now()
	command()
	o.locked(func() {
		if slices.ContainsFunc(o.judge.instances, func(i *appInstance) bool { return !i.gone && faultOf(i.version) == "slow" }) {
			startWithin += webSlowStop
		}
		if happened(o.judge.disconnects, "", asked.Add(-disconnectedDelay), asked) || slices.ContainsFunc(o.hives, func(h *webHive) bool { return !h.process.running() }) {
			startWithin = time.Minute // the first hive may be out of reach
		}
	})
	if !o.await(startWithin, func() bool {
		return slices.ContainsFunc(o.judge.instances, func(i *appInstance) bool { return want.matches(i.appBuild) && i.started.After(asked) })
	}) {
		o.fatal("the app is dead, but no hive has started %v within %v", want, startWithin)
	}
	if !o.await(time.Minute-time.Since(asked), func() bool { return o.countServing(want) > 0 }) {
		o.fatal("the app is dead, but no hive serves %v within a minute", want)
	}
}
