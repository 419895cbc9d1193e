package hive

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestPlan_ChangesThatHangHoldUpNobodyElse(t *testing.T) {
	p := newPlan()
	var agents []string
	for i := range 2*maxConcurrentChanges + 1 {
		agents = append(agents, fmt.Sprintf("a%02d:up", i))
	}
	mustDeclare(t, p, 1, strings.Join(agents, " "))
	for now := start; len(agents) > 0; now = now.Add(slowChange) {
		n := min(maxConcurrentChanges, len(agents))
		if got, want := startDue(p, now), strings.Join(agents[:n], " "); got != want {
			t.Errorf("after %v it does %q, want %q", now.Sub(start), got, want)
		}
		agents = agents[n:]
		if early := startDue(p, now.Add(slowChange-1)); early != "" {
			t.Errorf("does %s although others have just begun", early)
		}
		if at := p.nextWakeup(now); len(agents) > 0 && !at.Equal(now.Add(slowChange)) {
			t.Errorf("after %v the next ones are due in %v, want %v", now.Sub(start), at.Sub(now), slowChange)
		}
	}
}

// cancelled lists the changes that the plan cancels at now.
func cancelled(p *plan, now time.Time) string {
	return strings.Trim(fmt.Sprint(p.cancelStaleChanges(now)), "[]")
}

func TestPlan_ChangeIsStoppedSomeTimeAfterAnotherStateIsWanted(t *testing.T) {
	for name, c := range map[string]struct {
		wishes []string // one each 10 s, from an hour on
		stops  time.Duration
	}{
		"the same":                   {[]string{"a:up"}, 0},
		"another one":                {[]string{"a:destroyed"}, staleChangeGrace},
		"one after another":          {[]string{"a:paused", "a:destroyed"}, staleChangeGrace},
		"away and back":              {[]string{"a:paused", "a:up"}, 0},
		"away and back and away":     {[]string{"a:paused", "a:up", "a:paused"}, 2*slowChange + staleChangeGrace},
		"one that cannot be read":    {[]string{"a:banana"}, 0},
		"nothing of it":              {[]string{""}, 0},
		"away, and nothing readable": {[]string{"a:paused", "a:banana"}, 0},
		"away, and it is left out":   {[]string{"a:paused", ""}, 0},
	} {
		p := newPlan()
		mustDeclare(t, p, 1, "a:up")
		startDue(p, start)
		now := start.Add(time.Hour)
		first := now
		for i, wish := range c.wishes {
			mustDeclare(t, p, uint64(i+2), wish)
			if got := cancelled(p, now); got != "" {
				t.Errorf("%s: stops %s at once", name, got)
			}
			now = now.Add(slowChange)
		}
		if c.stops == 0 {
			if got := cancelled(p, first.Add(time.Hour)); got != "" {
				t.Errorf("%s: stops %s", name, got)
			}
			continue
		}
		due := first.Add(c.stops)
		if at := p.nextWakeup(now); !at.Equal(due) {
			t.Errorf("%s: the next is due after %v, want %v", name, at.Sub(first), c.stops)
		}
		if early, got, again := cancelled(p, due.Add(-1)), cancelled(p, due), cancelled(p, due.Add(time.Hour)); early != "" || got != "{a up}" || again != "" {
			t.Errorf("%s: stops %q, %q and %q", name, early, got, again)
		}
		if at := p.nextWakeup(due); !at.IsZero() {
			t.Errorf("%s: once it is stopped, the next is due after %v", name, at.Sub(first))
		}
		p.finishChange(action{"a", wire.Up}, "signal: terminated", due)
		if got, want := startDue(p, due), "a:"+string(p.agents["a"].desiredState); got != want || reports(p) != "a:unknown" {
			t.Errorf("%s: then it does %q and reports %s, want %s", name, got, reports(p), want)
		}
	}
}

func TestPlan_ReportsSinceWhenAChangeHangs(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up b:up")
	startDue(p, start)
	p.finishChange(action{"b", wire.Up}, "exit status 1", start)
	startDue(p, start.Add(time.Second))
	says := func(after time.Duration, a, b string) {
		t.Helper()
		r := p.report(start.Add(after)).Agents
		if r["a"].Error != a || r["b"].Error != b {
			t.Errorf("after %v it reports %q and %q, want %q and %q", after, r["a"].Error, r["b"].Error, a, b)
		}
	}
	const since = "the command for up has been running since 2026-01-02T03:04:0"
	says(longChange-1, "", "exit status 1")
	says(longChange, since+"5Z", "exit status 1")
	says(time.Hour, since+"5Z", "exit status 1; "+since+"6Z")
	p.finishChange(action{"a", wire.Up}, "", start.Add(time.Hour))
	p.finishChange(action{"b", wire.Up}, "", start.Add(time.Hour))
	says(time.Hour, "", "")
}

// TestHive_GoesOnThoughCommandsHang: nine agents, all places taken by commands that never end. The ninth is served all the
// same, and so is the newer state of one that hangs.
func TestHive_GoesOnThoughCommandsHang(t *testing.T) {
	t.Parallel()
	node := natstest.Start(t)
	b := openBuckets(t, node.URL())
	dir := t.TempDir()
	log := slog.New(slog.DiscardHandler)
	bus, err := runtime.Connect(runtime.Options{Name: t.Name(), Dial: runtime.URL(node.URL()), Log: log})
	if err != nil {
		t.Fatal(err)
	}
	var ahead atomic.Int64 // of the hive's clock, which it reads whenever it hears of a declaration
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		Run(ctx, Config{Name: "h1", Bus: bus, Log: log, clockOffset: func() time.Duration { return time.Duration(ahead.Load()) }, OnChange: fmt.Sprintf(
			`cd %q; : >"$MUSTER_AGENT.$MUSTER_STATE"; [ "$MUSTER_STATE" != up ] || exec sleep 600`, dir)})
	}()
	defer func() {
		cancel()
		<-ended
		if err := bus.Close(context.Background()); err != nil {
			t.Error(err)
		}
	}()
	ran := func(what string) func() bool {
		return func() bool {
			_, err := os.Stat(filepath.Join(dir, what))
			return err == nil
		}
	}
	const hanging = "a1:up a2:up a3:up a4:up a5:up a6:up a7:up a8:up"
	b.declare("h1", declared(hanging))
	natstest.Eventually(t, limit, "the last one hangs", ran("a8.up"))
	const left = 200 * time.Millisecond // of each time, for the hive to wait itself
	ahead.Add(int64(slowChange - left))
	wanted := strings.Replace(hanging, "a1:up", "a1:destroyed", 1) + " z:paused"
	b.declare("h1", declared(wanted))
	natstest.Eventually(t, limit, "the one behind them is served", ran("z.paused"))
	ahead.Add(int64(staleChangeGrace - left))
	b.declare("h1", declared(wanted+" y:paused"))
	natstest.Eventually(t, limit, "the newer state of one that hangs is reached", ran("a1.destroyed"))
}
