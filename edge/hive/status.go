package hive

import (
	"cmp"
	"fmt"
	"time"

	"muster/wire"
)

// How long a report waits for more to say, and at most while there always is more.
const (
	settle     = 20 * time.Millisecond
	settleMost = time.Second
)

// telling is what reports say of an agent.
type telling struct {
	shown    wire.State // its state, where that is borne out
	since    time.Time
	restarts int
	adopted  time.Time // when its process began, if an earlier hive started that
	earlier  *recalled // nil once it has served
}

// recalled is an agent in the last report of an earlier process.
type recalled struct {
	wire.ReportAgent
	revision uint64
}

// resume goes on counting where an earlier process left off, if the same is wanted still.
func (a *agent) resume(revision uint64) {
	e := a.earlier
	if e == nil || a.former || e.revision != revision && (e.State != a.wanted || e.ConfigHash != wire.Config(a.desired).Hash()) {
		a.earlier = nil
		return
	}
	a.restarts = e.Restarts
}

// show settles which state is reported of an agent, and since when.
func (p *plan) show(a *agent, now time.Time) {
	if !a.yes.IsZero() && now.Sub(a.yes) > p.lasts(a) {
		p.markUnhealthy(a)
	}
	state := a.state
	registering := a.serves && !a.registered && a.refused == ""
	if a.unverified || a.cannotStart() || registering || a.looked && a.yes.IsZero() {
		state = wire.StateUnknown
	}
	if state == a.shown {
		return
	}
	if a.shown, a.since = state, now; state != wire.StateUnknown {
		a.changedAt, p.changedAt = now, now
	}
	p.tell(now)
	if e := a.earlier; e != nil && state != wire.StateUnknown {
		if a.earlier = nil; e.State == state && e.Since != nil && !a.adopted.IsZero() && a.adopted.Before(*e.Since) && e.Since.Before(now) {
			a.since = *e.Since // it is the very process that was seen then
		}
	}
}

// age lets time pass for what was seen.
func (p *plan) age(now time.Time) {
	for _, a := range p.order {
		p.show(a, now)
	}
}

// tell notes that there is something to report, and returns when to do it.
func (p *plan) tell(now time.Time) time.Time {
	if p.news.IsZero() {
		p.news = now
	}
	p.tellAt = earlier(now.Add(settle), p.news.Add(settleMost))
	return p.tellAt
}

// report is what the hive says of itself; all news is told with it.
func (p *plan) report(now time.Time) wire.Report {
	p.age(now)
	p.news, p.tellAt, p.reportedAt = time.Time{}, time.Time{}, now
	r := wire.Report{WantedRevision: p.revision, ReportedAt: now.UTC(), FromStore: p.fromStore, Agents: map[string]wire.ReportAgent{}}
	for _, a := range p.order {
		said := p.said(a)
		if said {
			line := a.report(now)
			line.Observed = a.observed()
			r.Agents[a.name] = line
		}
		if a.had != 0 && (!said || a.had != p.revision) {
			if r.Before == nil {
				r.Before = map[string]uint64{}
			}
			r.Before[a.name] = a.had
		}
		if a.had != 0 && a.settled >= a.had {
			if r.Settled == nil {
				r.Settled = map[string]uint64{}
			}
			r.Settled[a.name] = a.settled
		}
	}
	return r
}

// said tells whether a report lists the agent: it is declared, or something is known to be there.
func (p *plan) said(a *agent) bool {
	return a.declared || a.wanted != "" || a.runs || !p.runner && a.state != wire.StateUnknown && a.state != wire.Destroyed
}

// report is an agent's line, without what was observed.
func (a *agent) report(now time.Time) wire.ReportAgent {
	config := a.has
	if a.is(a.goal(), a.state, a.has) && a.rejected == "" {
		config = a.desired
	}
	return wire.ReportAgent{State: a.shown, Error: both(a.rejected, a.trouble(now)), Warning: a.warningText(), ConfigHash: wire.Config(config).Hash()}
}

// warningText explains a drain in progress, or else returns the config's warning.
func (a *agent) warningText() string {
	if a.draining && !a.keepsProcess() {
		return fmt.Sprintf("deregistered; draining for %v before the stop", a.service.Drain)
	}
	return a.warning
}

func (a *agent) observed() *wire.Observed {
	o := &wire.Observed{Restarts: a.restarts, Since: stamp(a.since)}
	switch {
	case !a.looked:
	case a.shown == wire.StateUnknown:
		o.ObservedAt = stamp(a.asked)
	default: // a look that could not tell vouches for nothing
		o.ObservedAt = stamp(a.yes)
	}
	return o
}

func stamp(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return new(t.UTC().Truncate(time.Millisecond))
}

// trouble is what is wrong with an agent. Of a change that takes long it tells since when, which stays the same from one
// report to the next.
func (a *agent) trouble(now time.Time) string {
	trouble := a.problem
	if trouble == "" && a.shown == wire.StateUnknown {
		trouble = both(a.ended, a.doubt)
	}
	if a.change == nil || now.Sub(a.change.began) < unusual {
		return cmp.Or(trouble, a.refused, a.unanswered)
	}
	return both(trouble, fmt.Sprintf("the command for %s has been running since %s", a.change.state, a.change.began.UTC().Format(time.RFC3339)))
}

// both joins two things that may be wrong.
func both(a, b string) string {
	if a == "" || b == "" {
		return a + b
	}
	return a + "; " + b
}
