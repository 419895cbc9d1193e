package acceptance

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// waitFile waits until a file of the test has this text.
func (c *appCluster) waitFile(name, want string) {
	c.t.Helper()
	natstest.Eventually(c.t, clusterLimit, fmt.Sprintf("%s has %q", name, want), func() bool { text, _ := os.ReadFile(c.path(name)); return string(text) == want })
}

func (c *appCluster) appRun(command ...string) *program {
	return c.launch(append([]string{"app", "run", "web", "--context", c.operator, "--"}, command...)...)
}

func TestApps_ReleaseAndRun(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	setSecret(t, c.nc, "db", "hunter22")
	if err := os.MkdirAll(c.path("fleet/src"), 0o700); err != nil {
		t.Fatal(err)
	}
	c.writeFile("fleet/src/package.json", `{"this is":"no document"}`)
	c.writeFile("fleet/web.yaml", `app: web
select: {role: web}
release: [sh, app/migrate, `+c.dir+`]
config:
  command: [sh, -c, 'echo serving; echo $$ >pid; exec sleep 600']
  files: {app: {from: src}, conf: {template: "{{DB}}@{{MUSTER_HIVE}}\n"}}
  env: {DB: {secret: db}}
rollout: {healthy_for: 100ms, deadline: 2m}
`)
	apply := []string{"apply", "-f", c.path("fleet"), "--context", c.operator}
	c.writeFile("fleet/src/migrate", "cat conf >>$1/releases; until test -e $1/go; do sleep 0.05; done")
	first := c.launch(apply...)
	c.waitFile("releases", "hunter22@h1\n")
	c.hive.signal(syscall.SIGKILL)
	c.hive.waitExit(startLimit)
	c.writeFile("go", "")
	if c.startHive("h1"); first.waitExit(clusterLimit) != 0 {
		t.Fatalf("a release did not survive its hive's process: %s", first.err)
	}
	pid := c.waitPID(0)

	waitConverged(t, c.js)
	before := lastWrites(t, c.js)
	c.writeFile("fleet/src/package.json", `{"this is":"no document"}`)
	if c.must(apply...); lastWrites(t, c.js) != before {
		t.Error("an unchanged directory has caused a write")
	}

	c.writeFile("fleet/src/migrate", "echo second >>$1/releases; echo no table for $DB; exit 3")
	c.refused(4, "  | no table for ********\n", apply...)
	if c.waitFile("releases", "hunter22@h1\nsecond\n"); c.pid("h1", "web") != pid || strings.Contains(c.asOperator("declare", "view", "h1"), `"version":2`) {
		t.Error("a version whose release has failed has reached the hive")
	}
	if logs := c.asOperator("app", "logs", "web") + c.asOperator("app", "logs", "web", "--run", "2"); logs != "h1 | servingno table for ********" {
		t.Errorf("the logs are %q", logs)
	}

	p := c.appRun("sh", "-c", `cat conf; seq 100000; printf '%s|' "$@"; exit 42`, "sh", "a, b", "", "$x", "--flag")
	if p.waitExit(clusterLimit); p.exitCode != 42 || strings.Count(p.out.String(), "\n") != 100001 || !strings.HasSuffix(p.out.String(), "\na, b||$x|--flag|") || strings.Contains(p.out.String(), "hunter22") {
		t.Errorf("exit %d with %d bytes: %s", p.exitCode, len(p.out.String()), p.err)
	}
	p = c.appRun("sh", "-c", "echo $$ >pid; echo started; exec sleep 600")
	natstest.Eventually(t, startLimit, "the output is streamed", func() bool { return p.out.String() == "started\n" })
	if p.signal(syscall.SIGINT); p.waitExit(clusterLimit) != 130 || c.pid("h1", "web") != 0 {
		t.Errorf("exit %d after an interrupt, or the command still runs: %s", p.exitCode, p.err)
	}

	var runs [3]wire.AppRunChanged
	for i, id := range []string{"once", "other", "once"} {
		mustRequest(t, c.nc, "muster.app.run.web", `{"command":["true"]}`, "Muster-Request-Id", id).mustDecode(t, &runs[i])
	}
	if runs[0].Run != 5 || runs[1].Run != 6 || runs[2].Run != 5 {
		t.Errorf("a request, another and a retry started %+v", runs)
	}
	reader := c.login("reader:bob")
	c.refused(3, "", "app", "run", "web", "--context", reader, "--", "true")
	c.refused(3, "", "app", "logs", "web", "--context", reader)
	c.refused(3, "give a command", "app", "run", "web", "--context", c.operator)
	if audit := c.asAdmin("user", "audit"); !regexp.MustCompile(`operator.alice +app.run +web +ok`).MatchString(audit) {
		t.Errorf("the audit lacks the runs:\n%s", audit)
	}
}

// A hive gets the files and secrets of a version that it does not run only while it runs the release.
func TestApps_OnlyTheReleasesHiveMayFetch(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	fetch := ".db." + setSecret(t, c.nc, "db", "hunter22")
	def := webApp(`{"command":["sleep","600"],"env":{"DB":{"secret":"db"}}}`)
	def.Release = []string{"sleep", "600"}
	applyApp(t, c.nc, "web", def)
	waitApp(t, c.nc, "web", func(s *wire.AppStatus) bool { return len(s.Runs) > 0 && s.Runs[0].State == wire.RunRunning })
	admin := c.connect(c.admin(0))
	mustRequest(t, admin, "muster.secret.fetch.h2"+fetch, "").mustFailWith(t, wire.NotDeclared)
	if out := c.asOperator("app", "cancel", "web", "1"); !strings.Contains(out, "cancelled by operator.alice") {
		t.Errorf("cancel prints %q", out)
	}
	mustRequest(t, admin, "muster.secret.fetch.h1"+fetch, "").mustFailWith(t, wire.NotDeclared)
}

func TestApps_BadStackIsRefused(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	if err := os.MkdirAll(c.path("venv"), 0o700); err != nil || os.Symlink("/usr/bin/env", c.path("venv/env")) != nil || os.Mkdir(c.path("src"), 0o700) != nil {
		t.Fatal("cannot create the directories")
	}
	c.writeFile("src/start", "not executable")
	for fields, want := range map[string]string{
		"  files:\n    app: {from: venv}":                               `6: config.files.app: cannot ship the directory`,
		"  files:\n    app: {from: src, executable: true}":              "6: config.files.app.executable does not apply",
		"  files: {app: {from: src}}\nrelease: [./app/start]":           "6: ./app/start must be an executable file",
		"  files:\n    c: {template: '{{DB}}'}":                         "6: config.files.c.template names DB",
		"  env:\n    DB: {service: dbb}":                                "6: the service dbb does not exist",
		"  env:\n    DB: {service: db, part: ip}":                       "6: app web: config.env.DB must be",
		"  check: {tcp: 5432}":                                          "5: app web: config.check must be",
		"  schedule: every 1m":                                          "5: app web: schedule belongs beside config",
		"schedule: 61 * * * *":                                          "5: app web: schedule",
		"  check: {tcp: ':1'}\nschedule: every 1m":                      "5: app web: config.check needs a command that keeps running",
		"release: migrate":                                              "5: field release must be an array",
		"schedule:":                                                     "5: schedule is empty",
		"release: [node x.js]":                                          "5: app web: release is one word",
		"  env: {A: {service: a}}\n  service: {name: a, address: ':1'}": "5: the service a does not exist",
		"release: []":                                                   "5: app web: release must be a program",
		"release: [./migrate]":                                          "5: app web: release starts ./migrate, which is not in",
		"max_hives: 0":                                                  "5: app web: max_hives must be from 1",
	} {
		c.refused(3, "web.yaml:"+want, "apply", "-f", c.writeFile("web.yaml", "app: web\nselect: {role: web}\nconfig:\n  command: [sleep, 600]\n"+fields+"\n"), "--context", c.operator)
	}
	c.writeFile("src/web.yaml", "app: web\nselect: {role: web}\nconfig: {command: [x], files: {.: {from: .}}}\n")
	if c.refused(2, "web.yaml:3: config.files.. ships the directory that holds this document", "apply", "-f", c.path("src"), "--context", c.operator); strings.Contains(c.asOperator("app", "list")+c.asOperator("file", "list"), `":[{`) {
		t.Error("a refused apply has changed something")
	}
}

// A drain also covers the agents of hives' documents, which apply then leaves offline.
func TestHiveDrain(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	file := c.writeFile("fleet.yaml", `{app: web, select: {role: web}, config: `+pidWriter+`, rollout: {healthy_for: 100ms}}
---
{hive: h1, labels: {role: web}, agents: {own: {state: up, config: `+pidWriter+`}, idle: {state: offline, config: `+pidWriter+`}}}
`)
	c.asOperator("apply", "-f", file)
	natstest.Eventually(t, startLimit, "the agent runs", func() bool { return c.pid("h1", "own") != 0 })
	c.refused(3, "there is no hive h2", "hive", "drain", "h2", "--context", c.operator)
	c.refused(0, "stops the last healthy instance of app web", "hive", "drain", "h1", "--context", c.operator)
	c.asOperator("hive", "drain", "h1")
	c.refused(0, "hive h1 is drained, so this keeps own offline", "apply", "-f", file, "--context", c.operator)
	if c.pid("h1", "web")+c.pid("h1", "own") != 0 || !strings.Contains(c.asOperator("hive", "list"), `"drained":true`) {
		t.Error("an agent runs on the drained hive, or the list does not show the drain")
	}
	for range 2 {
		c.asOperator("hive", "drain", "h1", "--undo")
	}
	waitApp(t, c.nc, "web", appIs(wire.AppHealthy, 1, 1))
	if waitHive(t, c.nc, "h1", isInSync); c.pid("h1", "own") == 0 || c.pid("h1", "idle") != 0 {
		t.Error("the undo has not restored the agents' states")
	}
}

func TestApps_RunWaitsForAScheduledRun(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	job := webApp(`{"command":["sh","-c","echo start >>log; until test -e go; do sleep 0.05; done; echo end >>log"]}`)
	job.Schedule = "0 0 29 2 *"
	applyApp(t, c.nc, "web", job)
	waitApp(t, c.nc, "web", appIs(wire.AppHealthy, 1, 1))
	first := c.appRun()
	c.waitFile("h1/agents/web/log", "start\n")
	second := c.appRun()
	natstest.Eventually(t, startLimit, "the second waits", func() bool { return strings.Contains(second.err.String(), "waiting for run 1") })
	c.writeFile("h1/agents/web/go", "")
	if first.waitExit(clusterLimit) != 0 || second.waitExit(clusterLimit) != 0 {
		t.Errorf("the runs failed: %s%s", first.err, second.err)
	}
	c.waitFile("h1/agents/web/log", "start\nend\nstart\nend\n")
}

// --follow picks up a hive that joins, and each new run of a scheduled app.
func TestApps_FollowLogs(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	job := webApp(`{"command":["echo","dumped"]}`)
	job.Schedule = "every 1s"
	applyApp(t, c.nc, "job", job)
	applyApp(t, c.nc, "web", webApp(`{"command":["sh","-c","echo serving; exec sleep 600"]}`))
	waitApp(t, c.nc, "web", appIs(wire.AppHealthy, 1, 1))
	web, runs := c.launch("app", "logs", "web", "-f", "--context", c.operator), c.launch("app", "logs", "job", "-f", "--context", c.operator)
	natstest.Eventually(t, startLimit, "the first hive's line is shown", func() bool { return web.out.String() == "h1 | serving\n" })
	h2 := c.startHive("h2", "--token", c.asAdmin("user", "add", "hive:h2", "--labels", "role=web"))
	natstest.Eventually(t, clusterLimit, "the new lines are shown", func() bool {
		return web.out.String() == "h1 | serving\nh2 | serving\n" && strings.Count(runs.out.String(), " | dumped\n") >= 4
	})
	if lines := strings.Split(runs.out.String(), "\n"); len(slices.Compact(slices.Sorted(slices.Values(lines)))) != len(lines) {
		t.Errorf("a run is shown twice:\n%s", runs.out)
	}
	h2.signal(syscall.SIGKILL)
	h2.waitExit(startLimit)
	if p := c.run("app", "logs", "web", "--context", c.operator); p.exitCode != 5 || p.out.String() != "h1 | serving\n" || !strings.Contains(p.err.String(), "h2 | ") {
		t.Errorf("with a dead hive: exit %d, %q, %s", p.exitCode, p.out, p.err)
	}
}
