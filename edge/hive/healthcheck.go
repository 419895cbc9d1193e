package hive

import (
	"errors"
	"slices"
	"sort"
	"time"

	command "muster/edge/hook"
	"muster/runtime/backoff"
	"muster/wire"
)

// LookEvery is the usual pause between two looks at an agent.
const LookEvery = 5 * time.Second

// looksAtOnce looks are under way at most, without those that have taken longer than lookSlow. After lookLimit one cannot tell.
const (
	looksAtOnce = 8
	lookSlow    = time.Second
	lookLimit   = 10 * time.Second
)

// For how long a "no" does not count before the first "yes": at first, and at most.
const (
	graceFirst = 30 * time.Second
	graceMax   = 24 * time.Hour
)

// How long a new process must have run before it is looked at, and how long after one that ended: a program that ends at once is never up.
const (
	proof      = 100 * time.Millisecond
	proofAgain = 500 * time.Millisecond
)

// rounds is whose turn it is to be looked at. No look goes through all agents: there may be a thousand a second.
type rounds struct {
	every   time.Duration
	queue   []*agent      // by due
	looking []*agent      // those with a look under way
	moot    []string      // agents whose look has lost its meaning
	cost    time.Duration // of one look at each agent
	beat    time.Time     // the last due that was given out
}

// sight is what looking has shown of an agent since it was last brought to its state.
type sight struct {
	looked   bool      // somebody looks at it
	due      time.Time // of the next look; zero for none
	began    time.Time // of the look under way; zero for none
	outdated bool      // that began before the last change
	cost     time.Duration

	changedAt time.Time // when the agent was last changed or became healthy

	asked, yes time.Time // when the last look ended, and the last that said yes
	noes       int       // since the last yes
	doubts     int       // looks in a row that could not tell
	doubt      string    // what the last look said, if not yes
	grace      time.Time
	healings   int  // how often looking had it brought to its state since the last yes
	unwell     bool // and that is yet to be done
}

// lasts returns how long a passed check of the agent counts.
func (r *rounds) lasts(a *agent) time.Duration {
	return max(3*r.every+max(lookLimit, a.spec.Check.Timeout), 3*r.cost/looksAtOnce)
}

func (r *rounds) enqueue(a *agent) {
	at := sort.Search(len(r.queue), func(i int) bool { return r.queue[i].due.After(a.due) })
	r.queue = slices.Insert(r.queue, at, a)
}

// lookAway forgets what was seen of an agent, since it changes.
func (r *rounds) lookAway(a *agent) {
	if !a.due.IsZero() {
		r.queue = slices.DeleteFunc(r.queue, func(b *agent) bool { return a == b })
	}
	if !a.began.IsZero() && !a.outdated {
		a.outdated, r.moot = true, append(r.moot, a.name)
	}
	if !a.unwell {
		a.doubt = ""
	}
	r.cost -= a.cost
	a.due, a.yes, a.noes, a.cost = time.Time{}, time.Time{}, 0, 0
}

// lookAfter begins to look at an agent whose change has ended.
func (p *plan) lookAfter(a *agent, now time.Time) {
	p.updateBackend(a)
	if a.looked = a.looked || p.checks; !a.looked || a.state == wire.StateUnknown {
		p.deregister(a)
		return
	}
	a.changedAt = now
	a.due, a.grace = now, now.Add(backoff.After(a.healings, graceFirst, graceMax))
	switch {
	case !p.runner || a.state != wire.Up || a.earlier != nil && !a.adopted.IsZero():
	case a.ended != "":
		a.due = now.Add(proofAgain)
	default:
		a.due = now.Add(proof)
	}
	if a.began.IsZero() {
		p.enqueue(a)
	}
}

// looks takes the agents to look at now, and tells when to ask again, zero for when something happens. saw must be told of each.
func (r *rounds) looks(now time.Time) (turn []*agent, next time.Time) {
	free, freed := looksAtOnce, now.Add(lookSlow)
	for _, a := range r.looking {
		if end := a.began.Add(lookSlow); now.Before(end) {
			free, freed = free-1, earlier(freed, end)
		}
	}
	for ; len(r.queue) > 0; free-- {
		a := r.queue[0]
		if now.Before(a.due) {
			return turn, a.due
		}
		if free <= 0 {
			return turn, freed
		}
		a.due, a.began = time.Time{}, now
		r.queue, r.looking, turn = r.queue[1:], append(r.looking, a), append(turn, a)
	}
	return turn, time.Time{}
}

// saw takes the end of a look: nil for yes, a [command.No], or why it cannot tell. It tells whether the agent is now taken to be wrong.
func (p *plan) saw(name string, answer error, now time.Time) (wrong bool) {
	a := p.agents[name]
	cost, outdated := min(now.Sub(a.began), lookSlow), a.outdated
	a.began, a.outdated = time.Time{}, false
	p.looking = slices.DeleteFunc(p.looking, func(b *agent) bool { return a == b })
	if !outdated {
		p.cost, a.cost = p.cost+cost-a.cost, cost
		wrong = p.judge(a, answer, now)
		if p.show(a, now); !wrong {
			a.due = p.nextCheck(a, now)
		}
	}
	if !a.due.IsZero() {
		p.enqueue(a)
	}
	return wrong
}

// markUnhealthy discards the agent's last passed check. Until the next one it is unknown and not a backend.
func (p *plan) markUnhealthy(a *agent) {
	a.yes = time.Time{}
	p.deregister(a)
}

func (p *plan) judge(a *agent, answer error, now time.Time) (wrong bool) {
	if answer != nil && a.doubt == "" && a.shown == wire.StateUnknown {
		p.tell(now)
	}
	a.asked = now
	_, no := errors.AsType[command.No](answer)
	switch {
	case answer == nil:
		a.yes, a.noes, a.doubts, a.doubt, a.grace, a.healings, a.ended = now, 0, 0, "", time.Time{}, 0, ""
		p.updateBackend(a)
		p.reportPassed(a, now)
		return false
	case !no:
		a.doubt = "the check cannot tell: " + textOf(answer)
		if a.doubts++; a.yes.IsZero() || a.serves && a.doubts > doubtsMax {
			p.markUnhealthy(a)
		}
		return false
	}
	a.doubt = "the check says no: " + textOf(answer)
	p.markUnhealthy(a)
	if now.Before(a.grace) {
		return false
	}
	if a.noes++; a.noes < 2 {
		return false
	}
	if a.goal() == "" && a.runs { // nobody wants anything of it, and it may get well by itself
		return false
	}
	if a.is(a.goal(), a.state, a.has) {
		a.fell, a.unwell, a.healings = true, true, a.healings+1
	}
	a.state, a.adopted = wire.StateUnknown, time.Time{}
	p.lookAway(a)
	return true
}
