package acceptance

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
)

// TestRecipes_BackupThroughAge runs the example in docs/backup.md, on a loopback port.
func TestRecipes_BackupThroughAge(t *testing.T) {
	tier.Needs(t, "age")
	t.Parallel()
	var commands []string
	for _, line := range readLines(t, "../docs/backup.md") {
		if strings.HasPrefix(line, "    ") && strings.Contains(line, "age") {
			commands = append(commands, line)
		}
	}
	if len(commands) != 3 {
		t.Fatalf("the commands in the manual: %q", commands)
	}
	c := startServerCluster(t, 1)
	for name, target := range map[string]string{"muster": musterBinary(), "cluster": c.store(0), "secret": c.store(0) + "/secret"} {
		if err := os.Symlink(target, c.path(name)); err != nil {
			t.Fatal(err)
		}
	}
	start := func(command string) *program {
		p := newProgram(t)
		p.cmd.Path, p.cmd.Args, p.cmd.Dir = "/bin/bash", []string{"bash", "-o", "pipefail", "-c", command}, c.dir
		p.cmd.Env = append(p.cmd.Env, "PATH="+c.dir+":"+os.Getenv("PATH"))
		p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		p.start()
		return p
	}
	version := setSecret(t, c.connect(c.admin(0)), "db", "first")
	createAgent(t, c.connect(c.admin(0)), "h1", "web", `{"command":["true"],"env":{"DB":{"secret":"db"}}}`)
	for _, command := range commands[:2] {
		if code := start(command).waitExit(clusterLimit); code != 0 {
			t.Fatalf("$ %s\nexit %d", command, code)
		}
	}
	c.stop(0, syscall.SIGTERM)

	restored := start(strings.Replace(commands[2], "n1.example.org", c.hosts[0], 1) + " --http 127.0.0.1:0 --dns 127.0.0.1:0")
	defer syscall.Kill(-restored.cmd.Process.Pid, syscall.SIGKILL) //nolint:errcheck // the pipeline may have failed
	if restored.waitReady(); strings.Contains(restored.out.String(), "WARNING") {
		t.Errorf("the restore says:\n%s", restored.out)
	}
	checkFetch(t, c.connect(c.path("restored/admin.json")), version, "first")
}
