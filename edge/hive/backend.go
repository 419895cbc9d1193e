package hive

import (
	"time"

	"muster/edge/hive/runner"
	"muster/internal/agentconfig"
	"muster/runtime/lease"
	"muster/wire"
)

// doubtsMax is how many inconclusive checks in a row an agent survives as a backend.
const doubtsMax = 3

// backend is an agent's registration with its service.
//
// An agent is registered while it passes its checks, and is reported up only once the registration
// is confirmed. A planned stop deregisters it, waits for the confirmation and then for the drain,
// and only then signals the process. An agent that failed is deregistered without a drain.
type backend struct {
	service    agentconfig.Service // of the latest registration
	serves     bool                // the hive wants it registered
	registered bool                // resolve has confirmed that
	listed     bool                // clients may find it: registered, about to be, or left so by an earlier process
	refused    string              // why resolve refuses the registration
	unanswered string              // why the registration is not confirmed yet

	draining   bool
	drainUntil time.Time // zero until the drain is timed
}

// keepsProcess reports whether the agent has a process that reaching its goal will not signal.
func (a *agent) keepsProcess() bool {
	goal := a.goal()
	if goal != wire.Up {
		return a.runs && goal == ""
	}
	return a.runs && a.spec.Command != nil && (a.has == a.config || runner.SameProcess(a.has, a.config))
}

// shouldServe reports whether the agent runs its config in force, and that config has a service.
func (a *agent) shouldServe() bool {
	return a.spec.Service.Name != "" && a.state == wire.Up && a.has == a.config && a.keepsProcess()
}

// updateBackend brings the registration in line with the agent's goal, config and health. A change
// that keeps the process leaves the registration alone until the next check.
func (p *plan) updateBackend(a *agent) {
	switch {
	case !a.runs:
		a.draining = false
		p.deregister(a)
	case a.listed || a.serves:
		if !a.keepsProcess() || a.goal() == wire.Up && a.spec.Service.Name == "" {
			a.draining, a.drainUntil = a.listed, time.Time{}
			p.deregister(a)
		}
	}
	if a.shouldServe() && !a.yes.IsZero() && (!a.serves || a.service != a.spec.Service) {
		p.unkept = p.unkept || a.serves // the checkpoint has the previous service
		a.backend = backend{service: a.spec.Service, serves: true, listed: true, refused: a.refused}
		p.touched = append(p.touched, a)
	}
}

func (p *plan) deregister(a *agent) {
	if a.serves || a.listed {
		a.serves, a.registered, a.listed, a.refused, a.unanswered = false, false, false, "", ""
		p.touched = append(p.touched, a)
	}
}

// timeDrains ends the drains that are over, and sets a deadline for new ones in case the
// deregistration is never confirmed. By then the lease has expired.
func (p *plan) timeDrains(now time.Time) {
	for _, a := range p.order {
		switch {
		case !a.draining:
		case a.drainUntil.IsZero():
			a.drainUntil = now.Add(lease.DefaultTTL + a.service.Drain)
		case !now.Before(a.drainUntil):
			a.draining, p.unkept = false, true
		}
	}
}

// readyAt returns the earliest time for the agent's next change; zero means at once.
func (a *agent) readyAt() time.Time {
	if a.draining && a.drainUntil.After(a.retryAt) && !a.keepsProcess() {
		return a.drainUntil
	}
	return a.retryAt
}

// leaseConfirmed records that resolve has registered or deregistered the agent.
func (p *plan) leaseConfirmed(a *agent, registered bool, now time.Time) {
	switch {
	case registered != a.serves: // it confirms an outdated request
	case registered:
		if a.refused != "" { // the agent was up, but is healthy only from now on
			a.shown = wire.StateUnknown
		}
		a.registered, a.listed, a.refused, a.unanswered = true, true, "", ""
		p.show(a, now)
	case a.draining:
		a.drainUntil = earlier(a.drainUntil, now.Add(a.service.Drain))
	}
}

// leaseFailed records why a registration or renewal failed. An outage does not affect a confirmed
// registration, because resolve does not end leases that could not be renewed.
func (p *plan) leaseFailed(a *agent, why error, now time.Time) {
	switch {
	case !a.serves:
		return
	case lease.Taken(why) || lease.Refused(why):
		a.refused, a.unanswered = "it is no backend of "+a.service.Name+": "+textOf(why), ""
	case a.registered:
		return
	default:
		a.unanswered = "not yet registered as a backend of " + a.service.Name + ": " + textOf(why)
	}
	a.registered, a.listed = false, false
	p.show(a, now)
	p.tell(now)
}
