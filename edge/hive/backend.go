package hive

import (
	"time"

	"muster/edge/hive/runner"
	"muster/internal/agentconfig"
	"muster/runtime/lease"
	"muster/wire"
)

// maxInconclusiveChecks is how many health checks of a registered agent may be inconclusive,
// without a pass in between. One more deregisters the agent.
const maxInconclusiveChecks = 3

// backend is the state of an agent's registration as a backend of a service; [agent] embeds it. An
// agent is a program that the hive (this host's daemon) manages. The registration is a lease held
// with "resolve", Muster's service discovery. This file only makes decisions, as part of plan, the
// hive's state machine, and queues them in plan.leaseUpdates for the event loop.
//
// An agent is registered while it passes its health checks, and is reported as up only once the
// registration is confirmed. A planned stop deregisters it, waits for the confirmation and then for
// the drain period, and only then signals the process. A failed agent is deregistered without a
// drain.
type backend struct {
	service        agentconfig.Service // the service of the latest registration
	wantRegistered bool                // the agent should be registered
	registered     bool                // resolve has confirmed the registration
	discoverable   bool                // clients may find it: registered, pending, or left by an earlier hive process
	leaseRejected  string              // why resolve rejects the registration
	leasePending   string              // why the registration is not confirmed yet

	draining   bool
	drainUntil time.Time // zero until updateDrains sets a deadline
}

// keepsProcess reports whether the agent has a process that applying its goal will not signal. The
// goal is the state to apply next, or "" to leave the agent alone. a.config is the latest config
// that the hive accepted as valid, a.spec is its parsed form, and a.appliedConfig is the config of
// the last finished change.
func (a *agent) keepsProcess() bool {
	goal := a.goal()
	if goal != wire.Up {
		return a.running && goal == ""
	}
	return a.running && a.spec.Command != nil && (a.appliedConfig == a.config || runner.SameProcess(a.appliedConfig, a.config))
}

// shouldServe reports whether the agent is running its accepted config, and that config has a
// service.
func (a *agent) shouldServe() bool {
	return a.spec.Service.Name != "" && a.state == wire.Up && a.appliedConfig == a.config && a.keepsProcess()
}

// updateBackend reconciles the registration with the agent's goal, config and health. A change that
// keeps the process leaves the registration alone until the next health check.
func (p *plan) updateBackend(a *agent) {
	switch {
	case !a.running:
		a.draining = false
		p.deregister(a)
	case a.discoverable || a.wantRegistered:
		if !a.keepsProcess() || a.goal() == wire.Up && a.spec.Service.Name == "" {
			a.draining, a.drainUntil = a.discoverable, time.Time{}
			p.deregister(a)
		}
	}
	// passedAt is zero unless a passed health check still counts.
	if a.shouldServe() && !a.passedAt.IsZero() && (!a.wantRegistered || a.service != a.spec.Service) {
		p.saveNow = p.saveNow || a.wantRegistered // the state on disk names the previous service
		a.backend = backend{service: a.spec.Service, wantRegistered: true, discoverable: true, leaseRejected: a.leaseRejected}
		p.leaseUpdates = append(p.leaseUpdates, a)
	}
}

func (p *plan) deregister(a *agent) {
	if a.wantRegistered || a.discoverable {
		a.wantRegistered, a.registered, a.discoverable, a.leaseRejected, a.leasePending = false, false, false, "", ""
		p.leaseUpdates = append(p.leaseUpdates, a)
	}
}

// updateDrains ends the drains that are over. It gives new drains a deadline in case their
// deregistration is never confirmed; by that deadline the lease has expired and the drain has
// passed.
func (p *plan) updateDrains(now time.Time) {
	for _, a := range p.sorted {
		switch {
		case !a.draining:
		case a.drainUntil.IsZero():
			a.drainUntil = now.Add(lease.DefaultTTL + a.service.Drain)
		case !now.Before(a.drainUntil):
			a.draining, p.saveNow = false, true // saveNow: rewrite the state on disk before the next change
		}
	}
}

// readyAt returns the earliest time for the agent's next change (a start, stop or other state
// change): the end of its retry backoff or of its drain. Zero means immediately.
func (a *agent) readyAt() time.Time {
	if a.draining && a.drainUntil.After(a.retryAt) && !a.keepsProcess() {
		return a.drainUntil
	}
	return a.retryAt
}

// leaseConfirmed records that resolve has registered or deregistered the agent.
func (p *plan) leaseConfirmed(a *agent, registered bool, now time.Time) {
	switch {
	case registered != a.wantRegistered: // confirmation of an outdated request
	case registered:
		if a.leaseRejected != "" { // the agent is healthy only from now on, so restart its time in the state up
			a.reportedState = wire.StateUnknown
		}
		a.registered, a.discoverable, a.leaseRejected, a.leasePending = true, true, "", ""
		p.updateStatus(a, now)
	case a.draining:
		a.drainUntil = earliest(a.drainUntil, now.Add(a.service.Drain))
	}
}

// leaseFailed records why a registration or renewal failed. An outage does not affect a confirmed
// registration, because resolve does not expire leases while renewals are impossible.
func (p *plan) leaseFailed(a *agent, err error, now time.Time) {
	switch {
	case !a.wantRegistered:
		return
	case lease.Taken(err) || lease.Refused(err): // another backend has the name, or an operator must fix the cause
		a.leaseRejected, a.leasePending = "cannot register as a backend of "+a.service.Name+": "+textOf(err), ""
	case a.registered:
		return
	default:
		a.leasePending = "not yet registered as a backend of " + a.service.Name + ": " + textOf(err)
	}
	a.registered, a.discoverable = false, false
	p.updateStatus(a, now)
	p.scheduleReport(now)
}
