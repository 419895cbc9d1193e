package acceptance

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// appCluster is `muster server` with an operator, and the hive h1, which has the label role=web.
type appCluster struct {
	*serverCluster
	operator string // the operator's context
	nc       *nats.Conn
	js       jetstream.JetStream // as an admin
	hive     *program
}

func startAppCluster(t *testing.T) *appCluster {
	t.Helper()
	c := &appCluster{serverCluster: startServerCluster(t, 1)}
	c.operator = c.login("operator:alice")
	c.nc = c.connect(c.operator)
	c.js, _ = jetstream.New(c.connect(c.admin(0))) // fails only for invalid options
	c.hive = c.startHive("h1", "--token", c.asAdmin("user", "add", "hive:h1"))
	setLabel(t, c.nc, "h1", "role", "web")
	return c
}

func (c *appCluster) asOperator(args ...string) string {
	c.t.Helper()
	return c.must(append(args, "--context", c.operator)...)
}

// scriptApp ships the local file "program", a script from writeProgram.
const scriptApp = `app: web
select: {role: web}
config:
  command: [./program]
  files:
    program: {from: program, executable: true}
    settings.json: {from: settings.json}
  env: {DB: {secret: db}}
rollout: {healthy_for: 100ms, deadline: 2m}
`

// writeProgram writes scriptApp with a version of its program, which has several chunks. It returns the
// directory and the program's digest.
func (c *appCluster) writeProgram(version string) (dir, digest string) {
	c.t.Helper()
	if err := os.MkdirAll(c.path("fleet"), 0o700); err != nil {
		c.t.Fatal(err)
	}
	script := fmt.Sprintf("#!/bin/sh\necho %s starts with $DB; printf '\\033[31m\\n'; echo $DB >db; echo $$ >pid; exec sleep 600\n%s\n", version, strings.Repeat(rand.Text(), 50_000))
	c.writeFile("fleet/program", script)
	c.writeFile("fleet/settings.json", `{"this is":"no document"}`)
	c.writeFile("fleet/web.yaml", scriptApp)
	return c.path("fleet"), digestOf([]byte(script))
}

// waitPID waits until the app on h1 runs with another pid than old.
func (c *appCluster) waitPID(old int) (pid int) {
	c.t.Helper()
	natstest.Eventually(c.t, startLimit, "the agent has a new pid", func() bool { pid = c.pid("h1", "web"); return pid != 0 && pid != old })
	return pid
}

// lastWrites returns the last sequence of each stream that an apply could write to.
func lastWrites(t testing.TB, js jetstream.JetStream) string {
	t.Helper()
	var all []uint64
	for _, bucket := range []string{wire.BucketApps, wire.BucketFiles, wire.BucketSecrets, wire.BucketWanted, wire.BucketLabels, wire.BucketRollouts} {
		s, err := js.Stream(t.Context(), wire.BucketStream(bucket))
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, s.CachedInfo().State.LastSeq)
	}
	return fmt.Sprint(all)
}

// waitConverged waits for the last write of a rollout to the record of the app "web". It comes a few seconds
// after the app is healthy, and notes that no hive is behind.
func waitConverged(t testing.TB, js jetstream.JetStream) {
	t.Helper()
	apps, err := js.KeyValue(t.Context(), wire.BucketApps)
	if err != nil {
		t.Fatal(err)
	}
	natstest.Eventually(t, startLimit, "the app has converged", func() bool {
		record, err := apps.Get(t.Context(), "web")
		return err == nil && !strings.Contains(string(record.Value()), `"converging"`)
	})
}

func TestApps_ApplyRefusesMistakes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	setSecret(t, c.nc, "db", "hunter22")
	dir, _ := c.writeProgram("v1")
	c.writeFile("fleet/other.yaml", "hive: h1\nlabels: {zone: a}\nagents: {db: {state: up}}\n")
	before := lastWrites(t, c.js)
	for _, mistake := range []struct{ old, new, want string }{
		{"from: program", "from: progam", "web.yaml:6: config.files.program: cannot read"},
		{"from: program", "from: /dev/null", "web.yaml:6: config.files.program: /dev/null is neither a regular file nor a directory"},
		{"secret: db", "secret: bd", "web.yaml:8: secret bd does not exist"},
		{"  env:", "  evn:", `web.yaml:8: app web: unknown config field "evn" (did you mean "env"?)`},
		{"rollout:", "rolout:", "web.yaml:9: unknown field rolout"},
		{"executable: true", "exec: true", "web.yaml:6: config.files.program must have exactly one of"},
		{", executable: true", "", "web.yaml:6: app web: config.files.program is the command"},
		{"    settings.json:", "    ../settings.json:", "web.yaml:7: config.files.../settings.json must be a path inside"},
		{"deadline: 2m", "deadline: 2", "web.yaml:9: app web: rollout.deadline must be a duration"},
		{"select: {role: web}\n", "", "web.yaml:1: app web: select is required"},
	} {
		c.writeFile("fleet/web.yaml", strings.Replace(scriptApp, mistake.old, mistake.new, 1))
		c.refused(3, mistake.want, "apply", "-f", dir, "--context", c.operator)
	}
	c.writeFile("fleet/web.yaml", scriptApp)
	c.refused(2, "requires --owner", "apply", "-f", dir, "--prune", "--context", c.operator)
	c.refused(2, "no documents", "apply", "-f", t.TempDir(), "--prune", "--owner", "me", "--context", c.operator)
	if diff := c.must("apply", "-f", dir, "--diff", "-o", "table", "--context", c.login("reader")); !strings.Contains(diff, "roll out version 1 to the selected hives") || !strings.Contains(diff, "label zone (none) → a") {
		t.Errorf("a reader's diff:\n%s", diff)
	}
	if after := lastWrites(t, c.js); after != before {
		t.Errorf("the streams were at %s, and are at %s", before, after)
	}

	c.asOperator("apply", "-f", dir)
	c.writeFile("fleet/web.yaml", strings.Replace(scriptApp, "role: web", "role: wbe", 1))
	c.refused(3, "web.yaml:2: app web: select matches no hive", "apply", "-f", dir, "--context", c.operator)

	// Renaming a label in the selector and on the hive at once stops nothing.
	pid := c.waitPID(0)
	c.writeFile("fleet/other.yaml", "hive: h1\nlabels: {role: wbe, zone: null}\n")
	c.asOperator("apply", "-f", dir)
	if found := c.asOperator("declare", "search", "--name", "H1"); c.pid("h1", "web") != pid || !strings.Contains(found, `"labels":{"role":"wbe"}`) {
		t.Errorf("the pid was %d and is %d; %s", pid, c.pid("h1", "web"), found)
	}
}

// A hook may give "files" and "secret" its own meaning, and an app that needs them skips its hive.
func TestApps_HookHive(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	launch(t, "hive", "--name", "h2", "--store", c.path("h2"), "--on-change", "true", "--token", c.asAdmin("user", "add", "hive:h2"))
	file := c.writeFile("hook.yaml", "hive: h2\nlabels: {role: hook}\nagents: {db: {state: up}}\n")
	c.asOperator("apply", "-f", file)
	waitHive(t, c.nc, "h2", isInSync)
	c.writeFile("hook.yaml", "hive: h2\nagents: {db: {state: up, config: {command: [db], files: {/etc/db: vault}, env: {P: {secret: vault}}}}}\n")
	c.asOperator("apply", "-f", file)
	waitHive(t, c.nc, "h2", isInSync)

	c.writeFile("hook.yaml", "app: web\nselect: {role: hook}\nconfig: {command: [cat], files: {f: {text: x}}}\n")
	c.refused(4, "h2 is unsupported: start this hive with --run", "apply", "-f", file, "--context", c.operator)
}

// chunkSubject returns the subject under which a chunk of a file is stored.
func (c *appCluster) chunkSubject(digest string, index int) string {
	c.t.Helper()
	files, err := c.js.KeyValue(c.t.Context(), wire.BucketFiles)
	if err != nil {
		c.t.Fatal(err)
	}
	record, err := files.Get(c.t.Context(), digest)
	if err != nil {
		c.t.Fatal(err)
	}
	return wire.KeySubject(wire.BucketFiles, fmt.Sprintf("_chunk.%s.%d", strings.Split(string(record.Value()), `"`)[3], index))
}

func TestApps_FailedDownloadKeepsTheOldVersion(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	setSecret(t, c.nc, "db", "hunter22")
	dir, _ := c.writeProgram("v1")
	c.asOperator("apply", "-f", dir)
	pid := c.waitPID(0)
	_, digest := c.writeProgram("v2")
	c.asOperator("file", "upload", dir+"/program")
	expectError := func(cause string) {
		t.Helper()
		waitApp(t, c.nc, "web", func(s *wire.AppStatus) bool {
			return strings.Contains(s.Agents[0].Detail, cause) && strings.Contains(s.Agents[0].Detail, "the previous version keeps running")
		})
		if p := c.run("status", "--context", c.operator); p.exitCode != 1 || c.pid("h1", "web") != pid {
			t.Fatalf("the pid was %d and is %d; status exits with %d:\n%s", pid, c.pid("h1", "web"), p.exitCode, p.out)
		}
	}
	store := func(m *nats.Msg) {
		t.Helper()
		if _, err := c.js.PublishMsg(t.Context(), m); err != nil {
			t.Fatal(err)
		}
	}
	store(&nats.Msg{Subject: c.chunkSubject(digest, 1), Header: nats.Header{wire.HeaderKVOperation: {wire.KVDelete}}})
	c.asOperator("apply", "-f", dir, "--detach")
	expectError("chunk 1 of file")

	c.hive.signal(syscall.SIGKILL) // the next hive process must not stop it either
	c.hive.waitExit(startLimit)
	store(&nats.Msg{Subject: c.chunkSubject(digest, 1), Data: make([]byte, wire.FileChunk)})
	c.startHive("h1")
	expectError("its SHA-256 is not the declared one")

	c.refused(4, "in use by a version of app web", "file", "remove", digest, "-o", "table", "--context", c.operator)
	c.asOperator("file", "remove", digest, "--force")
	c.asOperator("apply", "-f", dir)
	if c.waitPID(pid); !strings.Contains(c.asOperator("logs", "h1", "web", "--tail", "2"), "v2 starts") {
		t.Error("v2 does not run after the repair")
	}
}

func TestApps_SecretsLogsAndRestart(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	version := setSecret(t, c.nc, "db", "hunter22\n")
	dir, digest := c.writeProgram("v1")
	c.asOperator("apply", "-f", dir)
	pid, reader := c.waitPID(0), c.login("reader")
	expectSecret := func(want string) {
		t.Helper()
		if got := readLines(t, c.path("h1/agents/web/db")); len(got) != 1 || got[0] != want {
			t.Errorf("the agent has the secret %q, want %q", got, want)
		}
	}
	expectSecret("hunter22")
	if logs := c.asOperator("logs", "h1", "web"); logs != "v1 starts with [secret]\n\x1b[31m" {
		t.Errorf("logs in a pipe: %q", logs)
	}
	c.refused(3, "agent wbe is not declared", "logs", "h1", "wbe", "--context", c.operator)
	c.refused(3, "", "logs", "h1", "web", "--context", reader)

	// Neither a new value nor an equal apply changes the agent.
	setSecret(t, c.nc, "db", "swordfish")
	waitConverged(t, c.js)
	before := lastWrites(t, c.js)
	if c.asOperator("apply", "-f", dir); lastWrites(t, c.js) != before || c.pid("h1", "web") != pid {
		t.Errorf("an equal apply wrote something: the streams were at %s, and are at %s", before, lastWrites(t, c.js))
	}
	_ = syscall.Kill(pid, syscall.SIGKILL) // the next wait shows the result
	pid = c.waitPID(pid)
	expectSecret("hunter22")

	follow := launch(t, "logs", "h1", "web", "--follow", "--tail", "1", "--context", c.admin(0))
	natstest.Eventually(t, startLimit, "the log is followed", func() bool { return follow.out.String() != "" })
	for range 2 { // the retry changes nothing
		c.asOperator("declare", "restart", "h1", "web", "--id", "once")
	}
	pid = c.waitPID(pid)
	expectSecret("swordfish")
	natstest.Eventually(t, startLimit, "the new output arrives", func() bool { return strings.Count(follow.out.String(), "v1 starts") == 1 })
	if s := waitApp(t, c.nc, "web", appIs(wire.AppHealthy, 1, 1)); s.Message != "" || c.pid("h1", "web") != pid {
		t.Errorf("after a restart by hand: %+v", s)
	}
	c.refused(4, "secret db is in use by", "secret", "remove", "db", "-o", "table", "--context", c.operator)

	// Another hive gets neither the file nor the secret, and h1 no longer gets the old version.
	other, h1 := c.connect(c.login("hive:h2")), c.connect(c.path("h1/user.json"))
	for nc, subjects := range map[*nats.Conn][]string{other: {"secret.fetch.h2.db." + version, "file.fetch.h2." + digest + ".0"}, h1: {"secret.fetch.h1.db." + version}} {
		for _, subject := range subjects {
			mustRequest(t, nc, "muster."+subject, "").mustFailWith(t, wire.NotDeclared)
		}
	}
	for _, user := range []string{c.operator, reader, c.path("hive-h2.json")} {
		c.refused(3, "", "call", "secret.fetch.h1.db."+version, "--context", user)
	}

	// Only the bucket of secrets holds a value.
	for path, text := range filesUnder(t, c.store(0)) {
		if !strings.Contains(path, wire.BucketStream(wire.BucketSecrets)) && (strings.Contains(text, "hunter22") || strings.Contains(text, "swordfish")) {
			t.Errorf("%s holds a secret", path)
		}
	}
	if logs := c.nodes[0].err.String() + c.hive.err.String(); strings.Contains(logs, "hunter22") || strings.Contains(logs, "swordfish") {
		t.Error("a log holds a secret")
	}

	// A destroyed agent leaves nothing on the hive, and stays destroyed.
	c.asOperator("declare", "set", "h1", "web", "--state", "destroyed")
	waitHive(t, c.nc, "h1", isInSync)
	if left, _ := filepath.Glob(c.path("h1/*/web*")); left != nil {
		t.Errorf("left on the hive: %v", left)
	}
	if pruned := c.asOperator("declare", "prune", "h1"); !strings.Contains(pruned, `"reason":"app"`) {
		t.Errorf("prune: %s", pruned)
	}
	c.asOperator("app", "remove", "web")
	waitAppGone(t, c.nc, "web")
	c.asOperator("secret", "remove", "db")
}

// Files and secrets also work in a hive's own document, and in a plain rollout and its rollback.
func TestApps_AssetsWithoutAnApp(t *testing.T) {
	t.Parallel()
	c := startAppCluster(t)
	setSecret(t, c.nc, "db", "hunter22")
	dir, digest := c.writeProgram("v1")
	file := c.writeFile("fleet/web.yaml", "hive: h1\nagents:\n  web:\n    state: up\n    config: {command: [./program], files: {program: {from: program, executable: true}}, env: {DB: {secret: db}}}\n")
	c.asOperator("apply", "-f", file)
	pid := c.waitPID(0)
	c.asOperator("declare", "restart", "h1", "web")
	pid = c.waitPID(pid)
	setSecret(t, c.nc, "db", "swordfish")
	if changes := c.asOperator("apply", "-f", file); changes != "" {
		t.Errorf("an equal apply changed %s", changes)
	}

	c.writeProgram("v2")
	entry := strings.Replace(c.asOperator("file", "upload", dir+"/program"), "}", `,"executable":true}`, 1)
	c.asOperator("rollout", "start", "v2", "--all", "--healthy-for", "100ms", "--agents", `{"web":{"config":{"command":["./program"],"files":{"program":`+entry+`},"env":{"DB":{"secret":"db"}}}}}`)
	c.asOperator("watch", "rollout", "v2")
	if pid = c.waitPID(pid); readLines(t, c.path("h1/agents/web/db"))[0] != "swordfish" {
		t.Error("the rollout did not pin the newest secret")
	}
	c.refused(4, "rollout v2, which can still be rolled back", "file", "remove", digest, "-o", "table", "--context", c.operator)
	c.asOperator("rollout", "rollback", "v2")
	if c.waitPID(pid); readLines(t, c.path("h1/agents/web/db"))[0] != "hunter22" {
		t.Error("the rollback did not restore the secret")
	}
}
