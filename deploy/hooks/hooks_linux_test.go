// Package hooks tests the example hook scripts in this directory. A hive runs a hook to change or
// check the state of an agent, which here is a systemd unit or a podman container.
package hooks

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"muster/internal/testing/tier"
)

// TestHooks takes an agent through its lifecycle with each hook, against the fake commands in
// testdata. The fakes store the unit's or container's status in the file "state", and append the
// image of each start to the file "starts". Every change runs twice, to check that it is
// idempotent.
func TestHooks(t *testing.T) {
	tier.Slow(t)
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for hook, statusAfterDestroy := range map[string]string{"systemd": "exited", "podman": "none"} {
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
			// run invokes the hook and checks its exit code. For the verb "check", 0 means that the
			// agent is in the given state and 1 that it is not. 2 means an error.
			run := func(verb, state, image string, wantExitCode int) {
				t.Helper()
				cmd := exec.Command(filepath.Join(here, hook), verb)
				cmd.Dir, cmd.Stdin = dir, strings.NewReader(`{"image":"`+image+`"}`)
				cmd.Env = []string{"PATH=" + here + "/testdata:" + os.Getenv("PATH"), "CONFIGS=" + dir, "MUSTER_AGENT=web", "MUSTER_STATE=" + state}
				if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != wantExitCode {
					t.Fatalf("%s %s: %v, %s; want exit code %d", verb, state, err, out, wantExitCode)
				}
			}
			write("state", "none")
			// otherState is a state for which the check must fail after the step.
			for _, step := range []struct{ state, image, wantStatus, otherState, wantStarts string }{
				{"paused", "a", "none", "up", ""},
				{"up", "a", "running", "paused", "a"},
				{"paused", "a", "paused", "offline", "a"},
				{"up", "a", "running", "destroyed", "a"},
				{"up", "$(b)", "running", "offline", "a $(b)"},
				{"paused", "$(b)", "paused", "up", "a $(b)"},
				{"offline", "$(b)", "exited", "up", "a $(b)"},
				{"up", "$(b)", "running", "offline", "a $(b) $(b)"},
				{"destroyed", "$(b)", statusAfterDestroy, "up", "a $(b) $(b)"},
			} {
				run("change", step.state, step.image, 0)
				run("change", step.state, step.image, 0)
				run("check", step.state, step.image, 0)
				run("check", step.otherState, step.image, 1)
				if read("state") != step.wantStatus || read("starts") != step.wantStarts {
					t.Fatalf("%+v: status is %s, started images are %q", step, read("state"), read("starts"))
				}
			}
			if hook == "systemd" {
				write("state", "killed") // the unit was killed while frozen
				run("check", "offline", "a", 0)
				run("change", "offline", "a", 0)
				run("change", "up", "a", 0)
				run("check", "up", "a", 0)
				if _, err := os.Stat("/sys/fs/cgroup"); err == nil {
					write("state", "paused") // stale status after systemd itself restarted the unit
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
