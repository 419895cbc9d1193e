// Package hooks has commands for hives whose agents are systemd units or podman containers.
package hooks

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Each hook takes an agent through its life against the stand-ins in testdata, every change twice.
func TestHooks(t *testing.T) {
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for hook, destroyed := range map[string]string{"systemd": "exited", "podman": "none"} {
		t.Run(hook, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			write := func(file, text string) {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			read := func(file string) string {
				text, _ := os.ReadFile(filepath.Join(dir, file))
				return strings.Join(strings.Fields(string(text)), " ")
			}
			run := func(verb, state, image string, want int) {
				t.Helper()
				cmd := exec.Command(filepath.Join(here, hook), verb)
				cmd.Dir, cmd.Stdin = dir, strings.NewReader(`{"image":"`+image+`"}`)
				cmd.Env = []string{"PATH=" + here + "/testdata:" + os.Getenv("PATH"), "CONFIGS=" + dir, "MUSTER_AGENT=web", "MUSTER_STATE=" + state}
				if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != want {
					t.Fatalf("%s %s: %v, %s; want exit code %d", verb, state, err, out, want)
				}
			}
			write("state", "none")
			for _, step := range []struct{ state, image, is, not, starts string }{
				{"paused", "a", "none", "up", ""},
				{"up", "a", "running", "paused", "a"},
				{"paused", "a", "paused", "offline", "a"},
				{"up", "a", "running", "destroyed", "a"},
				{"up", "$(b)", "running", "offline", "a $(b)"},
				{"paused", "$(b)", "paused", "up", "a $(b)"},
				{"offline", "$(b)", "exited", "up", "a $(b)"},
				{"up", "$(b)", "running", "offline", "a $(b) $(b)"},
				{"destroyed", "$(b)", destroyed, "up", "a $(b) $(b)"},
			} {
				run("change", step.state, step.image, 0)
				run("change", step.state, step.image, 0)
				run("check", step.state, step.image, 0)
				run("check", step.not, step.image, 1)
				if read("state") != step.is || read("starts") != step.starts {
					t.Fatalf("%+v: it is %s, started were %q", step, read("state"), read("starts"))
				}
			}
			if hook == "systemd" {
				write("state", "killed") // while frozen
				run("check", "offline", "a", 0)
				run("change", "offline", "a", 0)
				run("change", "up", "a", 0)
				run("check", "up", "a", 0)
				if _, err := os.Stat("/sys/fs/cgroup"); err == nil {
					write("state", "paused") // says systemd, which has restarted the unit itself
					write("cgroup.events", "frozen 0\n")
					run("check", "paused", "a", 1)
				}
			} else {
				write("state", "stopping")
				run("check", "offline", "a", 1)
				write("state", "unheard-of")
				run("check", "offline", "a", 2)
				run("change", "up", "a", 2)
			}
			run("", "up", "a", 2)
			write("broken", "")
			run("check", "up", "a", 2)
		})
	}
}
