package acceptance

import (
	"testing"
	"time"

	"muster/runtime/natstest"
)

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
