package runner

import (
	"context"
	"os"
	"strings"
	"syscall"
	"testing"

	"muster/wire"
)

const (
	quickKill = `"stop":{"timeout":"50ms"}`
	// savesSlowly is a script that needs a second to exit after SIGINT, and ignores SIGTERM.
	savesSlowly = `trap '' TERM; trap 'sleep 1; echo >saved; exit' INT; echo >ready; while :; do sleep 0.05; done`
)

// notices returns the texts of the runner's new notices.
func (r *fixture) notices() (texts string) {
	for _, n := range r.TakeNotices() {
		texts += n.Text + "\n"
	}
	return texts
}

// interrupted sends the stop signal, without waiting for the exit.
func (r *fixture) interrupted(state wire.State, config string) {
	r.t.Helper()
	ctx, cancel := context.WithCancel(r.t.Context())
	cancel()
	if r.Apply(ctx, Request{Agent: "a", State: state, Config: config}) == nil {
		r.t.Fatal("the stop did not wait")
	}
}

func TestStop_WaitsForASlowExit(t *testing.T) {
	t.Parallel()
	const patient, hasty = `"stop":{"signal":"SIGINT","timeout":"1m"}`, `"stop":{"signal":"SIGINT","timeout":"800ms"}`
	reopen := func(r *fixture) { r.Close(); r.open(r.Dir) }
	for name, c := range map[string]struct {
		running string
		stop    func(r *fixture)
	}{
		"new config is less patient": {patient, func(r *fixture) { r.apply(wire.Up, script(sleeps, quickKill)) }},
		"new config is more patient": {hasty, func(r *fixture) { r.apply(wire.Up, script(sleeps, `"stop":{"signal":"SIGHUP","timeout":"1m"}`)) }},
		"paused":                     {patient, func(r *fixture) { r.apply(wire.Paused, script(sleeps)); r.apply(wire.Offline, "") }},
		"adopted":                    {patient, func(r *fixture) { reopen(r); r.apply(wire.Offline, "") }},
		"hive restarts meanwhile":    {patient, func(r *fixture) { r.interrupted(wire.Offline, ""); reopen(r); r.apply(wire.Offline, "") }},
		"failed checks": {patient, func(r *fixture) {
			r.must(r.Apply(r.t.Context(), Request{Agent: "a", State: wire.Up, Config: script(savesSlowly, patient), Unwell: true}))
			r.agent("a").current.Load().Leader.Signal(syscall.SIGKILL) // the new process
		}},
		"state file is lost": {patient, func(r *fixture) {
			r.must(os.Remove(r.stateFile("a")))
			reopen(r)
			r.Recognize("a", script(savesSlowly, patient))
			r.apply(wire.Offline, "")
		}},
		"timeout is raised meanwhile": {hasty, func(r *fixture) {
			r.interrupted(wire.Offline, "")
			r.apply(wire.Offline, script(sleeps, patient))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newFixture(t)
			first := r.apply(wire.Up, script(savesSlowly, c.running))
			r.waitForFile("ready")
			c.stop(r)
			if _, err := os.Stat(r.workDir("a") + "/saved"); err != nil || !first.Gone() || r.notices() != "" {
				t.Errorf("saved: %v, gone: %t", err, first.Gone())
			}
		})
	}
}

func TestStop_GivesNoticeOfEveryKill(t *testing.T) {
	t.Parallel()
	for _, state := range []wire.State{wire.Up, wire.Offline, wire.Destroyed} {
		r := newFixture(t)
		r.apply(wire.Up, script(savesSlowly, quickKill))
		r.waitForFile("ready")
		r.apply(state, script(sleeps))
		if got := r.notices(); !strings.Contains(got, "SIGKILL, because it was still running 50ms after SIGTERM") {
			t.Errorf("%s: notices %q", state, got)
		}
	}
}

// A hive that waited for the child could not shut down, or apply a longer timeout.
func TestStop_OfChildrenAfterACrashCanBeInterrupted(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	first := r.apply(wire.Up, script("(trap '' TERM; exec "+worker+") & wait", `"stop":{"timeout":"1h"}`))
	child := r.child()
	defer child.Signal(syscall.SIGKILL)
	first.Signal(syscall.SIGKILL)
	r.waitForExit()
	r.eventually("the stop has begun", func() bool { s, _ := readStateFile(r.stateFile("a")); return s.TermSent })
	if r.interrupted(wire.Offline, ""); child.Gone() {
		t.Error("the child was killed early")
	}
}
