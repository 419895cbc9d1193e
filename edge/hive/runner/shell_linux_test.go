package runner

import (
	"testing"

	"muster/wire"
)

// A shell that starts programs in a loop is often paused between fork and exec.
func TestPaused_IsReachedWhileAProgramIsStarted(t *testing.T) {
	t.Parallel()
	r, config := newFixture(t), script("echo >ready; while :; do sleep 0; done")
	r.apply(wire.Up, config)
	r.waitForFile("ready")
	for range 20 {
		r.eventually("the check for paused passes", func() bool { r.apply(wire.Paused, config); return r.checkHealth(wire.Paused) == "passed" })
		r.apply(wire.Up, config)
	}
}

// A shell's redirection to /dev/stderr truncates the log.
func TestExit_QuotesTheOutputAfterTheAgentTruncatesItsLog(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	for _, run := range [][2]string{
		{"echo no database >/dev/stderr", ": no database"}, {"sleep 0.05; echo no database >/dev/stderr", ": no database"},
		{"echo no database, and no disk >/dev/stderr", ": no database, and no disk"},
		{"printf half", ": half"}, {"true", ""}, {"echo whole", ": whole"},
	} {
		r.apply(wire.Up, script(run[0]))
		if why := r.waitForExit(); why != "exit status 0"+run[1] {
			t.Errorf("%s: %q", run[0], why)
		}
	}
}
