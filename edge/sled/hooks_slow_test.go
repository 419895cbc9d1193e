package sled

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// These tests act while a command is running, so they run in real time.

// startSlowly runs one sled, and asks it to start, with a short timeout each time, until its on-start
// command is running. The command runs in out, and appends a line to the file "runs" first.
func startSlowly(t *testing.T, command string) (f *fleet, out string) {
	t.Helper()
	f, out = newFleet(t, 1), t.TempDir()
	f.config = func(s *Sled) { s.OnStart = inDir(out, "echo >> runs; "+command) }
	f.up(board(1))
	natstest.Eventually(t, waitTimeout, "the command runs", func() bool {
		f.startTimesOut() // a request that has expired on arrival starts nothing
		return read(f.t, out, "runs") != ""
	})
	return f, out
}

// startTimesOut sends a start request with a short timeout, and expects DeadlineExceeded.
func (f *fleet) startTimesOut() {
	f.t.Helper()
	m := nats.NewMsg(wire.SledSubject(board(1), wire.SledStart))
	m.Data = encodeRequest(f.t, startRequest())
	m.Header.Set(wire.HeaderTimeout, "100ms")
	reply, err := f.bus.Conn().RequestMsg(m, waitTimeout)
	if err != nil {
		f.t.Fatal(err)
	}
	if !strings.Contains(string(reply.Data), string(wire.DeadlineExceeded)) {
		f.t.Fatalf("got %s, want DeadlineExceeded", reply.Data)
	}
}

// A command outlives its request, and a retry waits for the same run.
func TestHooks_OutliveTheirRequest(t *testing.T) {
	t.Parallel()
	f, out := startSlowly(t, `while ! test -e go; do sleep 0.02; done`)
	f.startTimesOut()
	waits := make(chan error, 1)
	go func() { waits <- f.request(board(1), wire.SledStart, startRequest(), nil) }()
	touch(t, out, "go")
	if err := <-waits; err != nil {
		t.Error(err)
	}
	if got := read(t, out, "runs"); got != "\n" {
		t.Errorf("run %d times", len(got))
	}
}

// A sled that stops cancels a running command, and does not count it as a success.
func TestHooks_StopWithTheSled(t *testing.T) {
	t.Parallel()
	f, _ := startSlowly(t, `exec sleep 120`) // if the sled waited, this would succeed
	f.down(board(1))
	s, err := loadState(f.dirs[board(1)], board(1))
	if err != nil || s.identity().Started {
		t.Errorf("%+v, %v", s.identity(), err)
	}
}

// A hung command is cancelled after a newer config or a reset, so that the next command can run.
func TestHooks_CancelObsoleteRuns(t *testing.T) {
	t.Parallel()
	s, out := newSled(t, t.TempDir(), board(1), &logBuffer{}), t.TempDir()
	s.hooks.obsoleteGrace = 10 * time.Millisecond
	s.OnStart = inDir(out, `echo start >> runs; test "$MUSTER_RACK_ID" != hangs || exec sleep 600`)
	s.OnNetwork = inDir(out, `echo $MUSTER_GENERATION >> runs; test $MUSTER_GENERATION != 1 || exec sleep 600`)
	t.Cleanup(s.hooks.stop)
	start := func(ctx context.Context, rack string) error {
		r := startRequest()
		r.Body.RackID = rack
		_, err := s.start(ctx, &runtime.Request[wire.StartSled]{Body: r})
		return err
	}
	configure := func(ctx context.Context, generation uint64) error {
		_, err := s.configure(ctx, &runtime.Request[wire.SledNetworkConfig]{Body: networkRequest(generation)})
		return err
	}
	hangs := func(runs string, ask func(context.Context) error) {
		t.Helper()
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- ask(ctx) }()
		natstest.Eventually(t, waitTimeout, "the command runs", func() bool { return read(t, out, "runs") == runs })
		cancel()
		if err := <-done; code(err) != wire.DeadlineExceeded {
			t.Fatal(err)
		}
	}
	hangs("start\n", func(ctx context.Context) error { return start(ctx, "hangs") })
	if _, err := s.reset(t.Context(), &runtime.Request[wire.SledForget]{Body: wire.SledForget{RackID: "hangs"}}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := start(ctx, "next"); err != nil {
		t.Fatalf("after the reset: %v", err)
	}
	hangs("start\nstart\n1\n", func(ctx context.Context) error { return configure(ctx, 1) })
	if err := configure(ctx, 2); err != nil {
		t.Fatalf("after the correction: %v", err)
	}
	if n := len(s.hooks.runs); n != 0 {
		t.Errorf("%d runs are kept", n)
	}
}

// A command outlives a reset. The next rack's first config has the same generation, and waits for a command of its own.
func TestHooks_NetworkOfTheNextRack(t *testing.T) {
	t.Parallel()
	s, out := newSled(t, t.TempDir(), board(1), &logBuffer{}), t.TempDir()
	s.OnNetwork = inDir(out, `echo "$MUSTER_RACK_ID" >> runs; while ! test -e go; do sleep 0.02; done`)
	t.Cleanup(s.hooks.stop)
	join := func(rack string) {
		t.Helper()
		r := startRequest()
		r.Body.RackID = rack
		if _, err := s.start(t.Context(), &runtime.Request[wire.StartSled]{Body: r}); err != nil {
			t.Fatal(err)
		}
	}
	configure := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, waitTimeout)
		defer cancel()
		_, err := s.configure(ctx, &runtime.Request[wire.SledNetworkConfig]{Body: networkRequest(1)})
		return err
	}
	requestAndCancel := func() { // cancels only once the request is saved, because a cancelled request changes nothing
		t.Helper()
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- configure(ctx) }()
		natstest.Eventually(t, waitTimeout, "the request is saved", func() bool { return s.state.Load().network != nil })
		cancel()
		if err := <-done; code(err) != wire.DeadlineExceeded {
			t.Fatal(err)
		}
	}
	join("first")
	requestAndCancel()
	natstest.Eventually(t, waitTimeout, "the command runs", func() bool { return read(t, out, "runs") != "" })
	if _, err := s.reset(t.Context(), &runtime.Request[wire.SledForget]{Body: wire.SledForget{RackID: "first"}}); err != nil {
		t.Fatal(err)
	}
	join("second")
	requestAndCancel()
	touch(t, out, "go")
	if err := configure(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := read(t, out, "runs"); got != "first\nsecond\n" || s.state.Load().appliedGeneration != 1 {
		t.Errorf("applied generation %d after runs for\n%s", s.state.Load().appliedGeneration, got)
	}
}
