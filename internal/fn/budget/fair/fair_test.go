package fair

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
)

func TestLimitsOf(t *testing.T) {
	for machine, want := range map[Machine]Limits{
		{1, 256 << 20, 1024, 100}:       {1, 16, 4, 256 << 20, 1, 256},
		{2, 4 << 30, 65536, 4915}:       {2, 128, 4, 2 << 30, 1, 1024},
		{16, 64 << 30, 65536, 1 << 20}:  {16, 1024, 32, 32 << 30, 8, 8192},
		{64, 1 << 30, 1 << 20, 1 << 20}: {64, 32, 8, 512 << 20, 1, 256},
	} {
		if got := LimitsOf(machine); got != want {
			t.Errorf("%+v gets %+v, want %+v", machine, got, want)
		}
	}
}

// node carries out plans.
type node struct {
	limits    Limits
	processes []Process
	demands   []Demand
}

func (n *node) count(matches func(Process) bool) (count int, memory int64) {
	for _, p := range n.processes {
		if matches(p) {
			count++
			memory += p.Memory
		}
	}

	return count, memory
}

func (n *node) held(o Owner) int {
	held, _ := n.count(func(p Process) bool { return p.Owner == o })
	return held
}

func (n *node) ask(d Demand) {
	if n.held(d.Owner) < 4 && !slices.ContainsFunc(n.demands, func(other Demand) bool { return other.Owner == d.Owner }) {
		n.demands = append(n.demands, d)
	}
}

func (n *node) reap() {
	n.processes = slices.DeleteFunc(n.processes, func(p Process) bool { return p.State == Stopping })
}

func (n *node) pass(d time.Duration) {
	for i := range n.processes {
		n.processes[i].Age += d
		if n.processes[i].State == Idle {
			n.processes[i].IdleFor += d
		}
	}
	for i := range n.demands {
		n.demands[i].Waited += d
	}
}

func isAlive(p Process) bool { return p.State != Stopping }

// plan carries out one plan, checks the limits, and returns the processes that it has stopped.
func (n *node) plan(t *rapid.T) (stopped []Process) {
	_, before := n.count(isAlive)
	decision := Plan(n.limits, n.processes, n.demands)

	for _, i := range decision.Stop {
		if n.processes[i].State != Idle && before <= n.limits.stopAbove() {
			t.Fatalf("%+v is stopped although memory suffices", n.processes[i])
		}
		stopped = append(stopped, n.processes[i])
		n.processes[i].State = Stopping
	}

	for _, owner := range decision.Start {
		i := slices.IndexFunc(n.demands, func(d Demand) bool { return d.Owner == owner })
		p := Process{Owner: owner, State: Starting}
		if n.demands[i].Compiles {
			p.State = Compiling
		}
		n.processes = append(n.processes, p)
		n.demands = slices.Delete(n.demands, i, i+1)
	}

	owners := map[Owner]bool{}
	for _, p := range n.processes {
		owners[p.Owner] = true
	}
	_, memory := n.count(isAlive)
	compiling, _ := n.count(func(p Process) bool { return p.State == Compiling })

	l := n.limits
	if len(n.processes) > l.Processes || len(n.processes)-len(owners) > l.Extras || compiling > l.Compilations || memory > l.stopAbove() {
		t.Fatalf("%+v exceed %+v", n.processes, l)
	}

	return stopped
}

func TestPlan_RoguesStayWithinTheLimitsAndSpareAModestFunction(t *testing.T) {
	const modest Owner = 0

	property.Check(t, func(t *rapid.T) {
		n := node{limits: LimitsOf(Machine{Cores: 2, Memory: rapid.Int64Range(1, 16).Draw(t, "memory") << 28})}
		rogues := rapid.SampledFrom([]int{8, 30}).Draw(t, "rogues")

		for range 150 {
			n.ask(Demand{Owner: Owner(rapid.IntRange(1, rogues).Draw(t, "rogue")), Compiles: rapid.IntRange(0, 9).Draw(t, "kind") == 9})
			if n.held(modest) == 0 {
				n.ask(Demand{Owner: modest})
			}

			for _, p := range n.plan(t) {
				if p.Owner == modest && p.State != Idle {
					t.Fatal("a request of the modest function fails")
				}
			}
			if rogues == 8 && n.held(modest) == 0 {
				t.Fatalf("the modest function waits beside %+v", n.processes)
			}

			if p := &n.processes[rapid.IntRange(0, len(n.processes)-1).Draw(t, "process")]; isAlive(*p) {
				p.State = rapid.SampledFrom([]State{Busy, Busy, Idle, Stopping}).Draw(t, "state")
				p.IdleFor = 0
				p.Memory = 8 << 20
				if p.Owner != modest {
					p.Memory = rapid.Int64Range(8, 192).Draw(t, "MiB") << 20
				}
			}

			n.pass(300 * time.Millisecond)
			if rapid.Bool().Draw(t, "reap") {
				n.reap()
			}
		}
	})
}

// Each process in turn is idle for a moment, as it is between two requests of a backlog.
func TestPlan_EveryBacklogGetsItsShare(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		n := node{limits: LimitsOf(Machine{Cores: 2})}
		owners := rapid.IntRange(1, 24).Draw(t, "owners")
		most := make([]int, owners)

		for step := range 150 {
			for o := range min(step/4+1, owners) { // the early ones take all that they can
				n.ask(Demand{Owner: Owner(o)})
				most[o] = max(most[o], n.held(Owner(o)))
			}
			for i := range n.processes {
				n.processes[i].State = Busy
			}
			n.pass(time.Second)

			if step > 0 {
				n.processes[step%len(n.processes)].State = Idle
			}
			n.plan(t)
			n.reap()
			n.plan(t)
		}

		want := 1
		if owners <= n.limits.Processes-n.limits.Extras {
			want = max(min(1+n.limits.Extras/owners, 4), 2)
		}
		if slices.Min(most) < want {
			t.Fatalf("the owners have had %v processes, want %d each", most, want)
		}
	})
}

func TestNiceness_GrowsWithTheCrowd(t *testing.T) {
	for rogues, want := range map[int]int{1: 5, 2: 5, 8: 11, 100: 15} {
		var all []Process
		for o := range rogues {
			all = append(all, Process{Owner: Owner(o), State: Busy, IsHeavy: true})
		}
		if got := Niceness(Limits{Cores: 2}, all, 0); got != want {
			t.Errorf("one of %d gets %d, want %d", rogues, got, want)
		}
	}
}

func TestPause(t *testing.T) {
	for _, c := range [][3]int{{1, 2, 1}, {8, 2, 15}, {1, 16, 0}} {
		if got := Pause(time.Second, c[0], c[1]); got != time.Duration(c[2])*time.Second {
			t.Errorf("%d functions on %d cores pause for %v", c[0], c[1], got)
		}
	}
}

func TestQueue_AQuickKeyOvertakesAndNoneStarves(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		var q Queue[string]
		slow := rapid.IntRange(1, 40).Draw(t, "slow keys")
		for i := range slow {
			q.Charge(fmt.Sprint(i), 300*time.Millisecond)
			q.Push(fmt.Sprint(i), "slow")
		}
		for range rapid.IntRange(1, 100).Draw(t, "quick requests") {
			q.Push("quick", "quick")
		}

		for range slow {
			if first, second := q.Pop(), q.Pop(); first == second {
				t.Fatal("one kind of key has two turns in a row")
			}
			q.Charge("quick", time.Millisecond)
			q.Push("quick", "quick")
		}
	})
}

func TestFetches_DeadOriginsLeaveRoom(t *testing.T) {
	const limit = 16

	property.Check(t, func(t *rapid.T) {
		f := NewFetches[int](limit)
		healthy := Route{"f0", "healthy"}

		var routes []Route // by fetch
		var open, waiting []int
		openTo := func(r Route) (n int) {
			for _, fetch := range open {
				if routes[fetch] == r {
					n++
				}
			}
			return n
		}
		add := func(r Route) {
			routes = append(routes, r)
			if fetch := len(routes) - 1; f.Add(r, fetch) {
				open = append(open, fetch)
			} else {
				waiting = append(waiting, fetch)
			}
		}
		finish := func(i int) {
			r := routes[open[i]]
			opened := f.Finish(r, r == healthy)
			open = append(slices.Delete(open, i, i+1), opened...)
			waiting = slices.DeleteFunc(waiting, func(fetch int) bool { return slices.Contains(opened, fetch) })
		}

		for range 100 {
			switch step := rapid.IntRange(0, 9).Draw(t, "step"); {
			case step < 6:
				add(Route{fmt.Sprint("f", step%3), fmt.Sprint("dead", step)})
			case step == 6:
				add(healthy)
			case step == 7 && len(waiting) > 0:
				if !f.Withdraw(routes[waiting[0]], waiting[0]) {
					t.Fatal("a waiting fetch cannot be withdrawn")
				}
				waiting = waiting[1:]
			case len(open) > 0:
				finish(rapid.IntRange(0, len(open)-1).Draw(t, "fetch"))
			}

			counted, waits := f.Usage()
			if counted != len(open)-len(f.routes) || counted > limit || waits != len(waiting) || waits > 0 && counted < limit/2 {
				t.Fatalf("%d are open and %d wait, but the usage is %d and %d", len(open), len(waiting), counted, waits)
			}
			if slices.ContainsFunc(waiting, func(fetch int) bool { return openTo(routes[fetch]) == 0 }) {
				t.Fatal("a route waits for other routes only")
			}
		}

		// No dead fetch ends while the healthy origin works off a burst.
		for range 3 * limit {
			add(healthy)
		}
		for range limit {
			finish(slices.IndexFunc(open, func(fetch int) bool { return routes[fetch] == healthy }))
		}
		if counted, _ := f.Usage(); openTo(healthy) <= limit/2 || counted != limit {
			t.Fatalf("the healthy origin has %d of %d", openTo(healthy), counted)
		}

		for len(open) > 0 {
			finish(0)
		}
		if len(waiting)+len(f.routes)+len(f.open)+f.counted > 0 {
			t.Fatalf("%+v is left", f)
		}
	})
}

func TestFetches_AFreedPlaceGoesToTheFunctionWithFewest(t *testing.T) {
	f := NewFetches[string](8)
	for _, function := range []string{"early", "late"} {
		for range 10 {
			f.Add(Route{Function: function}, function)
		}
	}

	if got := f.Finish(Route{Function: "early"}, false); !slices.Equal(got, []string{"late"}) {
		t.Errorf("it goes to %v", got)
	}
}

func TestFetches_ABurstBeginsBesideADeadOrigin(t *testing.T) {
	f := NewFetches[int](256)
	burst := func(origin string) (open int) {
		for i := range 500 {
			if f.Add(Route{Origin: origin}, i) {
				open++
			}
		}
		return open
	}

	burst("dead")
	if open := burst("healthy"); open != 16 {
		t.Errorf("%d fetches are open", open)
	}

	for i := range 20 {
		burst(fmt.Sprint("dead", i))
	}
	if counted, _ := f.Usage(); counted != 192 {
		t.Errorf("origins without an answer have %d fetches", counted)
	}
}
