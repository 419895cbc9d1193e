package sled

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"muster/runtime/natstest"
	"muster/wire"
)

// newFleetWithHooks returns three sleds with a committed epoch. Sled 1 has the given hook commands,
// which run in the directory out.
func newFleetWithHooks(t *testing.T, onStart, onNetwork string) (f *fleet, out string) {
	f, out = newFleet(t, 3), t.TempDir()
	f.config = func(s *Sled) {
		if s.Baseboard == board(1) {
			s.OnStart, s.OnNetwork = inDir(out, onStart), inDir(out, onNetwork)
		}
	}
	f.up(boards(3)...)
	f.formQuorum(1, nil, board(1), boards(3)...)
	return f, out
}

func inDir(dir, command string) string {
	if command == "" {
		return ""
	}
	return "cd " + dir + " && " + command
}

func read(t *testing.T, dir, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	return string(b)
}

func touch(t *testing.T, dir, name string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
		t.Fatal(err)
	}
}

// A sled acks prepare and commit, and its on-start hook then fails three times.
func TestHooks_FailedStartIsRetried(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f, out := newFleetWithHooks(t, `echo "$MUSTER_SLED_ID $MUSTER_SUBNET $MUSTER_RACK_ID" >> runs; test -e ok || { echo "no power" >&2; exit 3; }`, "")
		for range 3 {
			err := f.request(board(1), wire.SledStart, startRequest(), nil)
			if code(err) != wire.Internal || wire.AsError(err).Message != "the on-start command failed: exit status 3: no power" {
				t.Fatalf("%v", err)
			}
			if id := f.identity(board(1)); id.Started || epochOrZero(id.CommittedEpoch) != 1 {
				t.Errorf("%+v", id)
			}
		}
		other := startRequest()
		other.Body.ID = "another"
		if err := f.request(board(1), wire.SledStart, other, nil); code(err) != wire.AlreadyStarted {
			t.Errorf("another start meanwhile: %v", err)
		}
		touch(t, out, "ok")
		f.mustRequest(board(1), wire.SledStart, startRequest(), nil)
		f.mustRequest(board(1), wire.SledStart, startRequest(), nil)
		if !f.identity(board(1)).Started {
			t.Error("the sled is not started")
		}
		b := startRequest().Body
		if got, want := read(t, out, "runs"), strings.Repeat(b.ID+" "+b.Subnet.Net+" "+b.RackID+"\n", 4); got != want {
			t.Errorf("runs\n%swant\n%s", got, want)
		}
	})
}

// On each later start of the process the on-start command is run once more, until it succeeds; on-network is not.
func TestHooks_OnStartRerunsAfterARestart(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		// A run is counted only once its outcome is decided.
		f, out := newFleetWithHooks(t, `test ! -e broken; outcome=$?; echo >> starts; exit $outcome`, `echo >> networks`)
		f.mustRequest(board(1), wire.SledStart, startRequest(), nil)
		f.mustRequest(board(1), wire.SledNetwork, networkRequest(1), nil)
		f.down(board(1))
		touch(t, out, "broken")
		f.up(board(1))
		natstest.Eventually(t, waitTimeout, "the hook was retried twice", func() bool { return len(read(t, out, "starts")) >= 3 })
		if id := f.identity(board(1)); !id.Started || id.NetworkGeneration != 1 {
			t.Errorf("%+v", id)
		}
		if err := os.Remove(filepath.Join(out, "broken")); err != nil {
			t.Fatal(err)
		}
		n := len(read(t, out, "starts"))
		natstest.Eventually(t, waitTimeout, "the hook was retried once more", func() bool { return len(read(t, out, "starts")) == n+1 })
		f.mustRequest(board(1), wire.SledStart, startRequest(), nil)
		f.mustRequest(board(1), wire.SledNetwork, networkRequest(1), nil)
		f.down(board(1)) // waits for running hooks
		if got := len(read(t, out, "starts")); got != n+1 {
			t.Errorf("run %d times, want %d", got, n+1)
		}
		if got := read(t, out, "networks"); got != "\n" {
			t.Errorf("on-network was run %d times", len(got))
		}
	})
}

func TestHooks_Network(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f, out := newFleetWithHooks(t, "", `cat > config-$MUSTER_GENERATION; echo "$MUSTER_GENERATION $MUSTER_SLED_ID $MUSTER_SUBNET $MUSTER_RACK_ID" >> runs; test ! -e broken || { cat config-$MUSTER_GENERATION >&2; exit 1; }`)
		f.mustRequest(board(1), wire.SledStart, startRequest(), nil)
		f.mustRequest(board(1), wire.SledNetwork, networkRequest(3), nil)
		f.mustRequest(board(1), wire.SledNetwork, networkRequest(3), nil)
		if got, want := read(t, out, "config-3"), string(encodeNetwork(networkRequest(3).Config)); !sameJSON(t, got, want) || !strings.Contains(got, "md5_auth_key") {
			t.Errorf("on standard input: %s, want %s", got, want)
		}
		// The next run fails and prints its input.
		touch(t, out, "broken")
		err := f.request(board(1), wire.SledNetwork, networkRequest(5), nil)
		if code(err) != wire.Internal || !strings.Contains(err.Error(), "on-network command failed: exit status 1: {") {
			t.Fatalf("%v", err)
		}
		for what, text := range map[string]string{"the error": err.Error(), "the log": f.log.String()} {
			if strings.Contains(text, "s3cret") {
				t.Errorf("%s shows the key", what)
			}
		}
		if id := f.identity(board(1)); id.NetworkGeneration != 3 {
			t.Errorf("after a failed hook: %+v", id)
		}
		if err := f.request(board(1), wire.SledNetwork, networkRequest(4), nil); code(err) != wire.StaleGeneration {
			t.Errorf("%v", err)
		}
		if err := os.Remove(filepath.Join(out, "broken")); err != nil {
			t.Fatal(err)
		}
		f.mustRequest(board(1), wire.SledNetwork, networkRequest(5), nil)
		if id := f.identity(board(1)); id.NetworkGeneration != 5 {
			t.Errorf("%+v", id)
		}
		b := startRequest().Body
		line := " " + b.ID + " " + b.Subnet.Net + " " + b.RackID + "\n"
		if got, want := read(t, out, "runs"), "3"+line+"5"+line+"5"+line; got != want {
			t.Errorf("runs\n%swant\n%s", got, want)
		}
	})
}

func TestHooks_Run(t *testing.T) {
	h := newHookRunner()
	began, end := make(chan struct{}), make(chan error)
	do := func(context.Context) error { close(began); return <-end }
	never := func(context.Context) error { t.Error("run a second time"); return nil }
	wanted := func() bool { return true }
	first := make(chan error, 1)
	go func() { first <- h.run(t.Context(), "a", wanted, do) }()
	<-began
	// A retry returns at its deadline, with the outcome that the request is recorded.
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := h.run(ctx, "a", wanted, never)
	if code(err) != wire.DeadlineExceeded || wire.AsError(err).Details["outcome"] != wire.Recorded {
		t.Errorf("%v", err)
	}
	broken := errors.New("broken")
	end <- broken
	if err := <-first; !errors.Is(err, broken) {
		t.Errorf("%v", err)
	}
	if err := h.run(t.Context(), "a", wanted, func(context.Context) error { return nil }); err != nil {
		t.Errorf("after a failure: %v", err)
	}
	h.stop()
	h.stop()
	if err := h.run(t.Context(), "a", wanted, never); code(err) != wire.Unavailable || wire.AsError(err).Details["reason"] != wire.NotConnected {
		t.Errorf("after stop: %v", err)
	}
}

// A caller that polls gets the error of a run that failed between two polls, with the same text
// until a run succeeds. Once a run has hung for slowRunAfter, the error says so.
func TestHooks_ReturnThePreviousRunsError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHookRunner()
		ask := func(takes time.Duration, result error) string {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			err := h.run(ctx, "a", func() bool { return true }, func(context.Context) error { time.Sleep(takes); return result })
			time.Sleep(5 * time.Second)
			return fmt.Sprint(err)
		}
		failure := wire.Errorf(wire.Internal, "no route")
		if got := ask(3*time.Second, failure); !strings.Contains(got, "still running") {
			t.Errorf("at first %s", got)
		}
		for range 3 {
			if got := ask(3*time.Second, failure); got != "Internal: no route" {
				t.Errorf("after a failure %s", got)
			}
		}
		for began := time.Now(); time.Since(began) < 2*slowRunAfter; {
			long := time.Since(began)+time.Second >= slowRunAfter
			if got := ask(2*slowRunAfter, nil); !strings.Contains(got, "no route") || strings.HasPrefix(got, "DeadlineExceeded: ") != long {
				t.Errorf("after %v %s", time.Since(began), got)
			}
		}
		if got := ask(3*time.Second, nil); strings.Contains(got, "no route") {
			t.Errorf("after a success %s", got)
		}
		h.stop()
	})
}

// A queued run rechecks the state, because its work may have been done, replaced or reset while it
// waited.
func TestHooks_SkipObsoleteQueuedRuns(t *testing.T) {
	log := &logBuffer{}
	s := newSled(t, t.TempDir(), board(2), log)
	s.OnNetwork = "echo ran $MUSTER_GENERATION"
	take := func(generation uint64) {
		t.Helper()
		err := s.update(func(cur *state) (*state, error) { return cur.setNetwork(networkRequest(generation), false) })
		if err != nil {
			t.Fatal(err)
		}
	}
	take(4)
	take(5)
	if err := s.applyNetwork(t.Context(), networkRequest(4)); code(err) != wire.StaleGeneration {
		t.Errorf("%v", err)
	}
	for range 2 {
		if err := s.applyNetwork(t.Context(), networkRequest(5)); err != nil {
			t.Error(err)
		}
	}
	if got := log.String(); strings.Contains(got, "ran 4") || strings.Count(got, "ran 5") != 1 {
		t.Error(got)
	}
	s.OnStart = "echo the agent runs"
	if err := s.startAgent(t.Context(), startRequest(), false); err != nil || strings.Contains(log.String(), "started\n") {
		t.Errorf("started after a reset: %v", err)
	}
}
