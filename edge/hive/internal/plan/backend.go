package plan

import (
	"time"

	"muster/edge/hive/runner"
	"muster/internal/agentconfig"
	"muster/runtime/lease"
	"muster/wire"
)

// maxInconclusiveChecks is how many health checks of a registered agent may be inconclusive
// (neither pass nor fail, as after a timeout) without a pass in between. One more deregisters the
// agent.
const maxInconclusiveChecks = 3

// backend is the state of an agent's registration as a backend of a service; [agent] embeds it.
//
// An agent is registered while it passes its health checks, and is not reported as up while its
// registration is pending. Before a planned stop, the hive deregisters the agent, waits for resolve
// to confirm that, and then waits for the drain period, in which clients stop using the agent. Only
// then does it signal the process. A failed agent is deregistered without a drain.
type backend struct {
	service        agentconfig.Service // the service of the latest registration
	wantRegistered bool                // the agent should be registered
	registered     bool                // resolve has confirmed the registration
	// discoverable means that clients may find the agent: its lease is confirmed, has been
	// requested, or was left by an earlier hive process.
	discoverable  bool
	leaseRejected string // why resolve rejects the registration
	leasePending  string // why the registration is not confirmed yet

	draining   bool
	drainUntil time.Time // zero until updateDrains sets a deadline
}

// keepsProcess reports whether the agent has a running process that can stay untouched when the
// hive applies the agent's goal. The goal is the state to apply next, or "" to leave the agent
// alone. a.config is the latest valid config, a.spec is its parsed form, and a.appliedConfig is the
// config that the hive last finished applying.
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

// updateBackend reconciles the registration with the agent's goal, config and health. If a new
// config keeps the process and still has a service, the old registration stays. It is replaced once
// the config has been applied, if the service differs and the agent is passing its health checks.
func (p *Plan) updateBackend(a *agent) {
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
	// passedAt is the time of the last passed health check, or zero if that pass is no longer
	// valid.
	if a.shouldServe() && !a.passedAt.IsZero() && (!a.wantRegistered || a.service != a.spec.Service) {
		p.saveNow = p.saveNow || a.wantRegistered // save if the service changed: the state on disk still names the old one
		a.backend = backend{service: a.spec.Service, wantRegistered: true, discoverable: true, leaseRejected: a.leaseRejected}
		p.leaseUpdates = append(p.leaseUpdates, a)
	}
}

func (p *Plan) deregister(a *agent) {
	if a.wantRegistered || a.discoverable {
		a.wantRegistered, a.registered, a.discoverable, a.leaseRejected, a.leasePending = false, false, false, "", ""
		p.leaseUpdates = append(p.leaseUpdates, a)
	}
}

// updateDrains ends the drains whose deadline has passed, and gives each new drain a fallback
// deadline: the lease's TTL plus the drain period. That covers a deregistration that is never
// confirmed, because the lease then expires. A confirmation moves the deadline earlier.
func (p *Plan) updateDrains(now time.Time) {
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
// change): the end of its retry backoff, or the end of its drain if that is later and the change
// affects the process. Zero means immediately.
func (a *agent) readyAt() time.Time {
	if a.draining && a.drainUntil.After(a.retryAt) && !a.keepsProcess() {
		return a.drainUntil
	}
	return a.retryAt
}

// LeaseUpdate is a decision to register an agent as a backend of a service, or to deregister it.
type LeaseUpdate struct {
	Agent    string
	Service  agentconfig.Service
	Register bool
}

// TakeLeaseUpdates returns the registrations that have changed since the previous call.
func (p *Plan) TakeLeaseUpdates() (updates []LeaseUpdate) {
	for _, a := range p.leaseUpdates {
		updates = append(updates, LeaseUpdate{a.name, a.service, a.wantRegistered})
	}
	p.leaseUpdates = nil
	return updates
}

// RefreshLease includes the agent in the next [Plan.TakeLeaseUpdates].
func (p *Plan) RefreshLease(name string) { p.leaseUpdates = append(p.leaseUpdates, p.agents[name]) }

// WantsLease reports whether the agent should be registered.
func (p *Plan) WantsLease(name string) bool { return p.agents[name].wantRegistered }

// LeaseConfirmed records that resolve has registered or deregistered the agent.
func (p *Plan) LeaseConfirmed(name string, registered bool, now time.Time) {
	a := p.agents[name]
	switch {
	case registered != a.wantRegistered: // confirmation of an outdated request
	case registered:
		if a.leaseRejected != "" { // after a rejection, make updateStatus restart the time for which the agent has been up
			a.reportedState = wire.StateUnknown
		}
		a.registered, a.discoverable, a.leaseRejected, a.leasePending = true, true, "", ""
		p.updateStatus(a, now)
	case a.draining:
		a.drainUntil = Earliest(a.drainUntil, now.Add(a.service.Drain))
	}
}

// LeaseFailed records why a registration or renewal failed. If resolve was merely unavailable, a
// confirmed registration stays in effect, because resolve does not expire leases while renewals are
// impossible.
func (p *Plan) LeaseFailed(name string, err error, now time.Time) {
	a := p.agents[name]
	switch {
	case !a.wantRegistered:
		return
	// Another backend has the name (Taken), or the request fails until an operator acts (Refused).
	case lease.Taken(err) || lease.Refused(err):
		a.leaseRejected, a.leasePending = "cannot register as a backend of "+a.service.Name+": "+ErrorText(err), ""
	case a.registered:
		return
	default:
		a.leasePending = "not yet registered as a backend of " + a.service.Name + ": " + ErrorText(err)
	}
	a.registered, a.discoverable = false, false
	p.updateStatus(a, now)
	p.ScheduleReport(now)
}
