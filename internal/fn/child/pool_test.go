package child

import (
	"errors"
	"io"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"muster/internal/fn/protocol"
	"muster/internal/testing/tier"
	"muster/wire"
)

// shellScript answers each op by running its name as a command, with its own seq in $n.
const shellScript = `n=0; reply() { echo "{\"seq\":$n,\"reply\":$$}"; }
		while read -r line; do n=$((n+1)); op=${line#*'"op":"'}; case $line in *'"op":'*) eval "${op%%\"*}";; *) reply;; esac; done`

func shellGuest(t *testing.T) (ask func(command string) (string, error), faults *[]string) {
	faults = new([]string)
	p := New(Config{
		Command: func() (*exec.Cmd, error) { return exec.Command("sh", "-c", shellScript), nil },
		Log:     func() io.Writer { return io.Discard },
		Fault:   func(text string) { *faults = append(*faults, text) },
	})
	t.Cleanup(p.Close)
	return func(command string) (string, error) {
		reply, err := p.Ask(protocol.Request{Type: protocol.TypeOp, Op: command})
		return string(reply.Reply), err
	}, faults
}

func TestABrokenProcessIsReplaced(t *testing.T) {
	t.Parallel()
	ask, faults := shellGuest(t)
	failures := map[string]string{
		"echo hello":                "a line of its output is not a reply",
		"echo {}":                   "does not have the seq",
		"head -c 2000000 /dev/zero": "has more than 1048576 bytes",
		"exit 3":                    "ended its process (exit status 3)",
		"kill -9 $$":                "was killed by another process",
	}
	for command, want := range failures {
		before, _ := ask("reply")
		if _, err := ask(command); err == nil || !strings.Contains(err.Error(), want) || wire.AsError(err).Retryable() != (command == "kill -9 $$") {
			t.Errorf("%s: %v", command, err)
		}
		if after, err := ask("reply"); err != nil || after == before {
			t.Errorf("after %s, process %s answers instead of %s: %v", command, after, before, err)
		}
	}
	if len(*faults) != len(failures) {
		t.Errorf("the faults are %q", *faults)
	}
}

func TestAnExtraLineIsNotTheNextReply(t *testing.T) {
	t.Parallel()
	ask, _ := shellGuest(t)
	if _, err := ask("reply; reply"); err != nil {
		t.Fatal(err)
	}
	if reply, err := ask("reply"); err == nil {
		t.Errorf("the second request gets %s", reply)
	}
}

func TestASlowHandlerDoesNotHoldUpOthers(t *testing.T) {
	t.Parallel()
	ask, _ := shellGuest(t)
	file := t.TempDir() + "/f"
	var both sync.WaitGroup
	for _, names := range [][2]string{{"a", "b"}, {"b", "a"}} { // each waits for the other
		both.Go(func() {
			if _, err := ask("touch " + file + names[0] + "; until test -e " + file + names[1] + "; do sleep 0.05; done; reply"); err != nil {
				t.Error(err)
			}
		})
	}
	both.Wait()
}

func TestMeter(t *testing.T) {
	// samplesUntil returns after how many samples a process is stopped, or 0 if it is not.
	samplesUntil := func(current func() *phase, cpuPerSample time.Duration) int {
		var m meter
		for i := 1; i < 1000; i++ {
			if m.check(current(), usage{cpu: time.Duration(i) * cpuPerSample}) != nil {
				return i
			}
		}
		return 0
	}
	running, over := &phase{limits: handling}, &phase{limits: handling}
	over.isOver.Store(true)
	for name, c := range map[string]struct {
		current func() *phase
		cpu     time.Duration
		want    int
	}{
		"a loop":                   {func() *phase { return running }, sampleEvery, 22},
		"a loop on a starved node": {func() *phase { return running }, sampleEvery / 10, 202},
		"a loop after the reply":   {func() *phase { return over }, sampleEvery, 22},
		"a sleep":                  {func() *phase { return running }, 0, 61},
		"no request":               {func() *phase { return over }, 0, 0},
		"many short requests":      {func() *phase { return &phase{limits: handling} }, sampleEvery, 0},
	} {
		if got := samplesUntil(c.current, c.cpu); got != c.want {
			t.Errorf("%s is stopped after %d samples, want %d", name, got, c.want)
		}
	}
}

func TestAFailedStartCountsUntilASlowOneSucceeds(t *testing.T) {
	tier.Slow(t)

	var hasModule atomic.Bool
	p := New(Config{Log: func() io.Writer { return io.Discard }, Command: func() (*exec.Cmd, error) {
		if !hasModule.Load() {
			return nil, errors.New("no module")
		}
		time.Sleep(maxWait)
		return exec.Command("sh", "-c", shellScript), nil
	}})
	defer p.Close()
	request := protocol.Request{Type: protocol.TypeOp, Op: "reply"}

	if _, err := p.Ask(request); err == nil || !p.CannotStart() {
		t.Errorf("without the module: %v, CannotStart %t", err, p.CannotStart())
	}

	hasModule.Store(true)
	if _, err := p.Ask(request); err != nil || p.CannotStart() {
		t.Errorf("with the module: %v, CannotStart %t", err, p.CannotStart())
	}
}
