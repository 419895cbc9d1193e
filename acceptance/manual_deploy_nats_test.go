package acceptance

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/logs"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// site is a directory in which a document's commands run verbatim, except for the ports.
type site struct {
	t     *testing.T
	dir   string
	ports *strings.Replacer
}

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{t: t, dir: t.TempDir()}
	row := func() string { return fmt.Sprintf(":%d", natstest.Ports(t, 3)/10) }
	s.ports = strings.NewReplacer(":423", row(), ":623", row())
	deploy := s.path("deploy/nats")
	if err := os.MkdirAll(deploy, 0o700); err != nil {
		t.Fatal(err)
	}
	conf, err := os.ReadFile("../deploy/nats/cluster.conf")
	if err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"deploy/nats/cluster.conf": s.ports.Replace(string(conf)),
		"nats-server":              fmt.Sprintf("#!/bin/sh\n%s=1 exec %s \"$@\"\n", natsServerEnv, self),
	} {
		// A process that another test forks meanwhile would hold the file open for writing, which
		// prevents executing it.
		syscall.ForkLock.RLock()
		err := os.WriteFile(s.path(name), []byte(text), 0o700) //nolint:gosec // a program
		syscall.ForkLock.RUnlock()
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(musterBinary(), s.path("muster")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for _, pid := range s.servers() {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
		files, _ := filepath.Glob(s.path("cluster/*.log"))
		for _, file := range files {
			text, _ := os.ReadFile(file)
			logs.Keep(t, filepath.Base(file), string(text))
		}
	})
	return s
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

// servers returns the processes that the document's commands left running.
func (s *site) servers() (pids []int) {
	files, _ := filepath.Glob(s.path("cluster/*.pid"))
	for _, file := range files {
		text, _ := os.ReadFile(file)
		if pid, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil && pid > 1 {
			pids = append(pids, pid)
		}
	}
	return pids
}

// run runs one command to completion and returns its output. Subscriptions may not have propagated
// in a new cluster yet. A request that fails for that reason had no effect, and is retried.
func (s *site) run(command string) string {
	s.t.Helper()
	for began := time.Now(); ; <-time.After(50 * time.Millisecond) {
		text, problem, err := s.once(command)
		if err == nil {
			return text
		}
		if !strings.Contains(problem, "no responders") || time.Since(began) > startLimit {
			s.t.Fatalf("$ %s\n%v\n%s", command, err, problem)
		}
	}
}

func (s *site) once(command string) (text, problem string, failed error) {
	s.t.Helper()
	out, err := os.CreateTemp(s.dir, "out-") // not a pipe, which background processes would hold open
	if err != nil {
		s.t.Fatal(err)
	}
	defer out.Close()
	errs, err := os.CreateTemp(s.dir, "err-")
	if err != nil {
		s.t.Fatal(err)
	}
	defer errs.Close()
	cmd := exec.CommandContext(s.t.Context(), "sh", "-c", command)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = s.dir, s.env(), out, errs
	failed = cmd.Run()
	printed, err := os.ReadFile(out.Name())
	if err != nil {
		s.t.Fatal(err)
	}
	stderr, err := os.ReadFile(errs.Name())
	if err != nil {
		s.t.Fatal(err)
	}
	return string(printed), string(stderr), failed
}

func (s *site) env() []string {
	return append(os.Environ(), "PATH="+s.dir+":"+os.Getenv("PATH"), "GORACE=atexit_sleep_ms=0")
}

// launch starts a long-running muster command.
func (s *site) launch(command string) *program {
	s.t.Helper()
	p := newProgram(s.t, strings.Fields(command)[1:]...)
	p.cmd.Dir = s.dir
	p.start()
	return p
}

// TestDeployReadme_ThreeServers runs the README's commands: three servers with TLS, users and a hive on one machine. Then a
// server is killed.
func TestDeployReadme_ThreeServers(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, format := range []string{"conf", "jwt"} {
		t.Run(format, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			all := readDocCommands(t, "../deploy/nats/README.md")
			if len(all) != 9 {
				t.Fatalf("%d commands in the README", len(all))
			}
			var replica *program
			for _, step := range all {
				command := s.ports.Replace(step.command)
				switch {
				case strings.HasPrefix(command, "./muster serve"):
					replica = s.launch(command + " --http 127.0.0.1:0")
					natstest.Eventually(t, 3*startLimit, "ready", func() bool { return strings.HasPrefix(replica.out.String(), "ready nats=tls://") })
					continue
				case strings.HasPrefix(command, "./muster hive"):
					s.launch(command)
					continue
				case format == "jwt" && strings.HasPrefix(command, "./muster perms"):
					command += " --format jwt"
					step.output = ""
				case format == "jwt" && strings.Contains(command, "--signal reload"): // nothing changed for the servers
					continue
				}
				if got := s.run(command); step.output != "" && normalizeOutput(got) != normalizeOutput(step.output) {
					t.Fatalf("$ %s\nprints\n%s\nthe README shows\n%s", step.command, got, step.output)
				}
			}
			synced := func() bool {
				cmd := exec.Command(musterBinary(), "call", "--context", s.path("cluster/reader.reader.json"), "declare.status.h1")
				out, err := cmd.Output()
				return err == nil && strings.Contains(string(out), `"in_sync":true`) && strings.Contains(string(out), `"stale":false`)
			}
			natstest.Eventually(t, startLimit, "the hive applies its declaration", synced)
			status := func(role string) []string {
				return []string{"status", "--context", s.path("cluster/" + role + "." + role + ".json")}
			}
			waitStatusOutput(t, status("operator"), 0, `^All is well\.`, `3 up \(1 may fail\)`, "of 10 GiB")

			if pids := s.servers(); len(pids) == 3 {
				_ = syscall.Kill(pids[0], syscall.SIGKILL)
			} else {
				t.Fatalf("servers %v", pids)
			}
			began := time.Now()
			natstest.Eventually(t, startLimit, "requests are answered without one of the servers", func() bool {
				return exec.Command(musterBinary(), "call", "--context", s.path("cluster/operator.operator.json"), "declare.set.h1.iris", `{"state":"up"}`).Run() == nil
			})
			t.Logf("answered %v after a server was killed", time.Since(began))
			waitStatusOutput(t, status("reader"), 1, "^NATS servers", "n1 +missing", `2 up \(no more may fail\)`)
			if format == "jwt" {
				return
			}
			natstest.Eventually(t, 3*startLimit, "the replica to be ready, and to name the server", func() bool {
				metrics := series(t, replica)
				return metrics["muster_ready"] == "1" && metrics[`muster_nats_server_up{server="n1"}`] == "0"
			})
			_ = syscall.Kill(s.servers()[1], syscall.SIGKILL)
			waitStatusOutput(t, status("operator"), 1, "^NATS has lost its quorum", "n2 +missing")
		})
	}
}
