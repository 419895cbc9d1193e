package hive

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/runtime/backoff"
	"muster/wire"
)

// How long the hive waits after a failed change: 1 s at first, doubled each time, at most 30 s.
const (
	retryFirst = time.Second
	retryMax   = 30 * time.Second
)

// steady is how long a process must have run for its end to count as a first one.
const steady = time.Minute

// parallel is how many changes run at once, without those that have taken longer than slow: they may never end, and the
// other agents do not wait for that.
const (
	parallel = 8
	slow     = 10 * time.Second
)

// patience is how long a change may go on when another state is wanted; one that takes longer than unusual is reported.
const (
	patience = 30 * time.Second
	unusual  = time.Minute
)

// plan is what the hive knows: what it should run, what it runs, what it is at. It is changed by its methods
// only, which take the time and do nothing else.
type plan struct {
	revision uint64 // of the declaration it follows, 0 for none seen
	agents   map[string]*agent
	order    []*agent  // the same by name: they are gone through at every end of a change, and may be thousands
	changing []*agent  // those with a change under way
	news     time.Time // since when there is something to report, zero for nothing
	tellAt   time.Time // when to report that

	changedAt  time.Time // when the declaration last changed or an agent reached its state
	reportedAt time.Time
	saveSoon   bool // a checkpoint is outdated, but saving it can wait for the next tick

	runner    bool  // agents are processes of the hive's own
	checks    bool  // a command looks at them
	backends  bool  // the runner runs their configs, which may make them backends
	cannotRun error // why the hive ignores the commands in configs; nil if it does not
	verifies  bool  // a predecessor is destroyed only after [plan.verify]
	rounds
	loan
	touched []*agent // those whose backend may have changed
}

// agent is one agent of the hive. Its state is unknown until a change succeeded in this process, what ran before a restart being set
// once more; and from the beginning of a change to its end.
type agent struct {
	name     string
	declared bool       // by the last readable declaration
	wanted   wire.State // "" for nothing: it is not declared, or its state cannot be read
	state    wire.State
	has      string // the config that it was brought to its state with
	admission
	life
	sight
	telling
	backend
	wished   bool   // something was wanted of it in this process
	runs     bool   // the runner has a process of it
	ends     int    // of its process, since one ran steadily
	ended    string // how the last one did, until the next is seen to be well
	fell     bool   // it is brought to its state again, and that is a restart
	problem  string
	failures int
	retryAt  time.Time
	change   *change // under way, nil for none
}

// change is what an agent is being brought to.
type change struct {
	state   wire.State
	config  string
	began   time.Time
	until   time.Time // when it is stopped; zero while nothing else is wanted
	stopped bool
}

// action is a change to carry out.
type action struct {
	agent string
	state wire.State
}

func newPlan() *plan { return &plan{agents: map[string]*agent{}} }

// agent is the agent of a name, a new one if need be.
func (p *plan) agent(name string) *agent {
	a := p.agents[name]
	if a == nil {
		a = &agent{name: name, state: wire.StateUnknown}
		p.agents[name] = a
		at, _ := slices.BinarySearchFunc(p.order, name, func(a *agent, name string) int { return strings.Compare(a.name, name) })
		p.order = slices.Insert(p.order, at, a)
	}
	return a
}

// declare takes a declaration. One that cannot be read changes nothing: the hive goes on with what it has. An agent
// that is not declared, or whose state cannot be read, is left as it is: nothing is ever undone because it is missing, and nothing begun.
func (p *plan) declare(revision uint64, record []byte) error {
	declared, err := read(record)
	if err != nil {
		return fmt.Errorf("read declaration of revision %d: %w", revision, err)
	}
	p.seen, p.fromStore = true, false
	p.wish(revision, declared)
	return nil
}

// forget takes the removal of the declaration.
func (p *plan) forget() {
	p.seen, p.fromStore = true, false
	p.wish(0, nil)
}

func (p *plan) wish(revision uint64, declared map[string]wish) {
	p.revision = revision
	for _, name := range slices.Sorted(maps.Keys(declared)) {
		p.agent(name)
	}
	for _, a := range p.order {
		goal, config := a.goal(), a.config
		wanted, desired, unverified := a.wanted, a.desired, a.unverified
		d, ok := declared[a.name]
		if a.declared, a.wanted = ok, d.state; d.state != "" {
			a.desired, a.destroyed = d.config, a.destroyed && d.state == wire.Destroyed
			if !p.fromStore || a.noted && a.had <= revision { // else what is here may be newer than what was kept
				p.follow(a, d.replaces)
			}
		}
		if a.wanted != wanted || a.desired != desired || a.unverified != unverified {
			p.admit(a)
		}
		p.repay(a)
		if a.goal() != goal || a.config != config {
			p.anew(a)
		}
		if ok && d.state == "" {
			a.problem = "the declared state cannot be read"
		}
	}
}

// anew takes that something else is wanted of an agent. What went wrong before does not hold that up.
func (p *plan) anew(a *agent) {
	a.failures, a.retryAt, a.problem = 0, time.Time{}, ""
	if !a.wished {
		a.resume(p.revision)
	}
	if a.wished || a.goal() != wire.Up {
		a.ends, a.ended, a.fell, a.unwell, a.healings = 0, "", false, false, 0
	}
	if a.wished {
		a.restarts, a.earlier = 0, nil
	}
	a.wished = true
	p.updateBackend(a)
}

// found takes an agent of the runner's store, as it was at a revision. Its process began at a time, zero for none.
func (p *plan) found(name string, revision uint64, began time.Time) {
	a := p.agent(name)
	a.had, a.noted, a.runs, a.adopted = max(a.had, revision), a.noted || revision != 0, !began.IsZero(), began
	a.unidentified = p.backends && a.runs && a.spec.Command == nil
}

// holds takes what the runner has of an agent whose change is about to be done: a process, and anything to look at.
func (p *plan) holds(name string, runs, looks bool) {
	a := p.agents[name]
	a.runs, a.looked, a.noted = runs, looks, a.noted || runs
}

// end takes the end of an agent's process, which had run for some time. No change is under way.
func (p *plan) end(name, why string, ran time.Duration, now time.Time) {
	a := p.agents[name]
	a.runs, a.adopted = false, time.Time{}
	if ran >= steady {
		a.ends = 0
	}
	if !a.wished || a.goal() == wire.Up && a.is(wire.Up, a.state, a.has) {
		a.ended, a.fell, a.retryAt = why, true, now.Add(backoff.After(a.ends, retryFirst, retryMax))
		a.ends++
	}
	if a.state == wire.Up {
		a.state, a.doubt = wire.StateUnknown, ""
		p.lookAway(a)
	}
	p.updateBackend(a)
	p.show(a, now)
	p.tell(now)
}

// inherit takes a command that an earlier process left under way, and that is being ended, for an agent as it was at a revision.
func (p *plan) inherit(name string, revision uint64, now time.Time) action {
	a := p.agent(name)
	a.had, a.adopted = max(a.had, revision), time.Time{}
	p.deregister(a)
	a.change = &change{state: wire.StateUnknown, began: now, stopped: true}
	p.changing = append(p.changing, a)
	return action{name, wire.StateUnknown}
}

// start takes what is to be done now; done must be told how each ended.
func (p *plan) start(now time.Time) []action {
	var actions []action
	p.timeDrains(now)
	free, _ := p.free(now)
	for range free {
		a := p.first(now)
		if a == nil {
			break
		}
		p.borrow(a)
		p.lookAway(a)
		if a.state = wire.StateUnknown; a.had == 0 {
			p.settle(a, false)
		}
		a.change = &change{state: a.goal(), config: a.config, began: now}
		if a.former && a.config == "" { // the predecessor's config is not known
			a.change.config = a.desired
		}
		p.changing = append(p.changing, a)
		p.show(a, now)
		actions = append(actions, action{a.name, a.change.state})
	}
	return actions
}

// first is the agent that has been due for longest, nil for none. One that was not tried yet comes before those that failed:
// however many do, they hold up no other.
func (p *plan) first(now time.Time) *agent {
	var first *agent
	for _, a := range p.order {
		if !p.due(a) || now.Before(a.readyAt()) || first != nil && !a.retryAt.Before(first.retryAt) {
			continue
		}
		if first = a; a.retryAt.IsZero() {
			break
		}
	}
	return first
}

func (p *plan) due(a *agent) bool {
	goal := a.goal()
	return a.change == nil && goal != "" && !a.is(goal, a.state, a.has) && !a.waits(p.revision)
}

// is tells whether a state with a config is what is wanted. One that is destroyed has no use for another config.
func (a *agent) is(goal, state wire.State, config string) bool {
	return state == goal && (config == a.config || goal == wire.Destroyed)
}

// free is how many changes may begin, and when the next one may if that is none.
func (p *plan) free(now time.Time) (n int, at time.Time) {
	n, counts := parallel, slow
	if p.runner { // what takes longer only waits for a process to end, and one that was killed should not wait with it
		counts = time.Second
	}
	for _, a := range p.changing {
		if end := a.change.began.Add(counts); now.Before(end) {
			n, at = n-1, earlier(at, end)
		}
	}
	return n, at
}

// stop takes the changes that are to be stopped now, since another state has been wanted for long enough. They end like
// others. It is called whenever anything has happened, so it sees when a wish changes.
func (p *plan) stop(now time.Time) []action {
	var actions []action
	for _, a := range p.changing {
		switch c := a.change; {
		case a.goal() == "" || a.is(a.goal(), c.state, c.config):
			c.until = time.Time{}
		case c.until.IsZero():
			c.until = now.Add(patience)
		case !c.stopped && !now.Before(c.until):
			c.stopped = true
			actions = append(actions, action{a.name, c.state})
		}
	}
	return actions
}

// next is when start or stop has something to do although nothing happens before; zero for never.
func (p *plan) next(now time.Time) time.Time {
	var next time.Time
	for _, a := range p.changing {
		if !a.change.stopped {
			next = earlier(next, a.change.until)
		}
	}
	if free, at := p.free(now); free == 0 {
		return earlier(next, at)
	}
	for _, a := range p.order {
		switch {
		case !p.due(a):
		case !now.Before(a.readyAt()):
			return now
		default:
			next = earlier(next, a.readyAt())
		}
	}
	return next
}

// earlier is the first of two times; zero is never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// done takes the end of an action, and tells whether there is news in it to report: a change that fails again for the same
// reason has none. A failed change leaves the agent in a state that nobody knows.
func (p *plan) done(did action, problem string, now time.Time) (news bool) {
	a := p.agents[did.agent]
	said, before, same := p.said(a), a.report(now), a.is(a.goal(), did.state, a.change.config)
	a.has, a.change = a.change.config, nil
	p.changing = slices.DeleteFunc(p.changing, func(b *agent) bool { return b == a })
	switch {
	case !same: // the wish has changed meanwhile, and what is said of it stays
	case problem == "":
		a.problem, a.failures, a.retryAt = "", 0, time.Time{}
		if a.fell {
			a.restarts++
		}
		a.fell, a.unwell = false, false
	default:
		if a.problem = problem; a.former {
			a.problem = "the agent that had this name before is not destroyed yet: " + problem
		}
		a.retryAt = now.Add(backoff.After(a.failures, retryFirst, retryMax))
		a.failures++
	}
	if a.state = did.state; problem != "" {
		a.state = wire.StateUnknown
	}
	if a.state == wire.Destroyed {
		p.clearLife(a)
	}
	p.repay(a)
	p.lookAfter(a, now)
	p.show(a, now)
	return p.runner || p.said(a) != said || said && a.report(now) != before
}
