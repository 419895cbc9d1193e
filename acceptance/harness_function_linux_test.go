package acceptance

import (
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"muster/runtime/natstest"
)

// buildProgram builds the main package in dir.
func buildProgram(t testing.TB, dir string) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "function")
	build := exec.Command("go", append(append([]string{"build", "-ldflags=-s -w", "-o", binary}, buildFlags...), ".")...)
	build.Dir = dir
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", dir, err, out)
	}
	return binary
}

// startFunction starts a replica of a custom function, and waits until it is ready.
func startFunction(t testing.TB, binary string, args ...string) *program {
	t.Helper()
	p := newProgram(t)
	p.cmd.Path, p.cmd.Args = binary, append([]string{binary}, args...)
	p.start()
	limit := clusterLimit
	if _, isBenchmark := t.(*testing.B); isBenchmark { // it may have to load a million timers
		limit = time.Hour
	}
	natstest.Eventually(t, limit, "a function is ready", func() bool { return readyLine.MatchString(p.out.String()) || !p.running() })
	p.waitReady()
	return p
}
