package child

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"muster/internal/fn/budget/fair"
	"muster/internal/fn/protocol"
	"muster/internal/testing/tier"
	"muster/wire"
)

// shellSandbox is like shellGuest, within a budget. compile, if not "", is a command that runs first.
func shellSandbox(t *testing.T, b *Budget, compile string) *Pool {
	p := New(Config{
		Budget: b, Sandboxed: true, Log: func() io.Writer { return io.Discard },
		Compiles: func(*exec.Cmd) bool { return compile != "" },
		Command: func() (*exec.Cmd, error) {
			return exec.Command("sh", "-c", compile+"\necho "+Ready+"seccomp\n"+shellScript), nil
		},
	})
	t.Cleanup(p.Close)

	return p
}

func run(p *Pool, command string) error {
	_, err := p.Ask(protocol.Request{Type: protocol.TypeOp, Op: command + "; reply"})
	return err
}

func mustRun(t *testing.T, p *Pool) {
	t.Helper()
	if err := run(p, ":"); err != nil {
		t.Error(err)
	}
}

func awaitUsage(t *testing.T, b *Budget, isReached func(Usage) bool) {
	t.Helper()
	for began := time.Now(); !isReached(b.Usage()); time.Sleep(5 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatalf("the usage stays %+v", b.Usage())
		}
	}
}

func TestBudget_MoreFunctionsThanProcessesTakeTurns(t *testing.T) {
	t.Parallel()
	b := NewBudget(fair.Limits{Cores: 1, Processes: 2, Memory: 1 << 30})

	for range 5 {
		mustRun(t, shellSandbox(t, b, ""))
	}
	if u := b.Usage(); u.Processes != 2 || u.Stopped != 3 {
		t.Errorf("the usage is %+v", u)
	}
}

func TestBudget_CompilationsHoldUpOnlyEachOther(t *testing.T) {
	t.Parallel()
	b := NewBudget(fair.LimitsOf(fair.Machine{Cores: 1}))
	done := t.TempDir() + "/done"

	var all sync.WaitGroup
	for range 3 {
		p := shellSandbox(t, b, "until test -e "+done+"; do sleep 0.05; done")
		all.Go(func() { mustRun(t, p) })
	}
	awaitUsage(t, b, func(u Usage) bool { return u.Compilations == 1 && u.AwaitCompilation == 2 })

	mustRun(t, shellSandbox(t, b, ""))
	if err := os.WriteFile(done, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	all.Wait()
}

func TestBudget_TheLargestFunctionLosesItsProcess(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	b := NewBudget(fair.Limits{Cores: 1, Processes: 4, Memory: 8 << 20})
	modest, greedy := shellSandbox(t, b, ""), shellSandbox(t, b, "")

	held, failure := modest.acquire("k")
	if failure != nil {
		t.Fatal(failure)
	}

	err := run(greedy, "kept=$(yes | head -c 8000000); sleep 60")
	if err == nil || wire.AsError(err).Code != wire.Unavailable || !strings.Contains(err.Error(), "short of memory") {
		t.Errorf("the greedy function gets %v", err)
	}
	if held.process.hasEnded() {
		t.Error("the modest function has lost its process")
	}

	modest.release(held, "k")
	mustRun(t, greedy)
}

func TestASandboxYieldsFromItsStartAndSaysWhatItLacks(t *testing.T) {
	t.Parallel()
	p := shellSandbox(t, nil, "")

	s, failure := p.acquire("k")
	if failure != nil {
		t.Fatal(failure)
	}
	defer p.release(s, "k")

	nicenessOf := func(pid int) int64 { return numberAt(procFields(procPath(pid, "stat")), 16) }
	if got, want := nicenessOf(s.process.cmd.Process.Pid), min(nicenessOf(os.Getpid())+fair.StartNiceness, 19); got != want {
		t.Errorf("its niceness is %d, want %d", got, want)
	}
	if got := p.Unconfined(); got != "seccomp" {
		t.Errorf("it lacks %q", got)
	}
}

func TestSlowKeysDoNotHoldUpAnother(t *testing.T) {
	t.Parallel()
	p := shellSandbox(t, NewBudget(fair.Limits{Cores: 1, Processes: 1, Memory: 1 << 30}), "")

	const slowKeys = 16
	for i := range slowKeys {
		if _, err := p.Ask(protocol.Request{Type: protocol.TypeOp, Op: "reply", Key: fmt.Sprint(i)}); err != nil {
			t.Fatal(err)
		}
	}

	running := p.enqueue("0")
	for i := 1; i < slowKeys; i++ {
		p.enqueue(fmt.Sprint(i))
	}
	other := p.enqueue("other")
	p.release(running.slot, "0")

	<-other.done
	if other.failure != nil {
		t.Fatal(other.failure)
	}
	p.discard(other.slot)
}

func TestWeigher(t *testing.T) {
	var w weigher
	for i, c := range []struct {
		limits  limits
		seq     uint64
		ms      time.Duration
		isHeavy bool
	}{
		{compiling, 0, 2000, false},
		{starting, 1, 2500, false},
		{starting, 1, 3100, true},
		{handling, 2, 3100, false},
		{handling, 500, 3300, false},
		{handling, 502, 3400, true},
		{handling, 505, 3410, true},
		{handling, 530, 3420, false},
	} {
		if w.weigh(&phase{limits: c.limits, seq: c.seq}, c.ms*time.Millisecond) != c.isHeavy {
			t.Errorf("sample %d is misjudged", i)
		}
	}
}

func TestMeter_WaitingForACoreIsNoStall(t *testing.T) {
	var m meter
	running := &phase{limits: handling}

	for range 1000 {
		if v := m.check(running, usage{isStarved: true}); v != nil {
			t.Fatal(v.text)
		}
	}
}
