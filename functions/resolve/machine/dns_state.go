package machine

import (
	"time"

	"muster/functions/resolve/dns"
	"muster/wire"
)

// dnsState accumulates the DNS results for one service. From this state the resolver derives the
// service's answer, and publishes that to a key-value bucket.
type dnsState struct {
	hasAnswer  bool // DNS has answered successfully at least once
	backends   []Backend
	complete   bool          // every SRV target resolved; see [dns.Merge]
	observed   time.Time     // when the last successful DNS reply arrived
	ttl        time.Duration // TTL of that reply
	status     string        // of the answer: wire.StatusUnresolved, StatusFresh or StatusStale
	reason     string        // why the answer is unresolved, stale or incomplete
	lastAbsent bool          // the last result was dns.Absent (NXDOMAIN or no SRV records)
	failures   int           // number of consecutive failed or partial results
}

// stateFromRecord returns the initial state for a service without a usable published answer. If the
// record r holds the service's last known backends, they are served as stale; observed is when DNS
// last returned them.
func stateFromRecord(r *Record, observed time.Time) dnsState {
	s := dnsState{status: wire.StatusUnresolved, reason: "waiting for the first DNS answer"}
	if a := r.Answer; a != nil {
		s.hasAnswer, s.backends, s.complete = true, a.Backends, a.Complete
		s.observed, s.status, s.reason = observed, wire.StatusStale, "a replica has taken over resolving and is waiting for its first DNS answer"
	}
	return s
}

// stateFromPublished returns the initial state from the previous resolver's published answer c,
// which was written at time stored and has not expired. Unlike in stateFromRecord, the answer keeps
// its status, so a change of resolver does not make it stale.
func stateFromPublished(c *Published, stored time.Time) dnsState {
	return dnsState{
		hasAnswer: true, backends: c.Backends, complete: c.Complete, observed: stored.Add(-time.Duration(c.AgeMS) * time.Millisecond),
		ttl: c.ttl, status: c.Status, reason: c.Reason,
	}
}

// apply returns the state after DNS result r. The effect depends on r.Outcome:
//
//   - Answer (every SRV target resolved), Partial (some did not): the backends are replaced and
//     fresh. A target that did not resolve keeps its previous address.
//   - Empty (the SRV target is "."): fresh, with no backends.
//   - Absent: like Empty if confirmsAbsence is true, and like Failure otherwise.
//   - Failure: the previous backends, if DNS has ever answered, are kept and become stale. A
//     Partial result that would leave no backend has the same effect.
func (s dnsState) apply(r dns.Result) dnsState {
	next := s
	next.reason = r.Reason
	next.lastAbsent = r.Outcome == dns.Absent
	next.failures = 0
	if r.Outcome == dns.Partial || r.Outcome == dns.Failure {
		next.failures = s.failures + 1
	}
	targets, complete := dns.Merge(targetsOf(s.backends), r)
	switch {
	case r.Outcome == dns.Absent && s.confirmsAbsence():
		targets, complete = nil, true
	case r.Outcome == dns.Failure, r.Outcome == dns.Absent, len(targets) == 0 && !complete:
		if next.hasAnswer {
			next.status = wire.StatusStale
		}
		return next
	}
	next.complete = complete
	next.hasAnswer, next.backends, next.observed, next.ttl, next.status = true, backendsOf(targets), r.At, r.TTL, wire.StatusFresh
	if next.complete {
		next.reason = ""
	}
	return next
}

// confirmsAbsence reports whether an Absent result can be trusted in this state: either the
// previous result was Absent too, or the service is already known to have no backends.
func (s dnsState) confirmsAbsence() bool { return s.lastAbsent || s.hasAnswer && len(s.backends) == 0 }

// answer returns the service's lookup answer at time now.
func (s dnsState) answer(service string, now time.Time) Answer {
	a := Answer{service: service, source: wire.SourceDNS, Status: s.status, reason: s.reason, complete: s.complete, observed: s.observed}
	if !s.hasAnswer {
		return a
	}
	a.age = max(now.Sub(s.observed), 0)
	// FreshFor is extra time after the TTL, in which the next query can complete.
	if a.Status == wire.StatusFresh && a.age > s.ttl+wire.FreshFor {
		a.markStale("the DNS answer expired and was not refreshed")
	}
	expires := now.Add(s.ttl - a.age).UTC()
	for _, b := range s.backends {
		if s.ttl > 0 {
			b.ExpiresAt = &expires
		}
		a.Backends = append(a.Backends, b)
	}
	return a
}

func backendsOf(targets []dns.Target) []Backend {
	all := make([]Backend, len(targets))
	for i, t := range targets {
		all[i] = Backend{
			Backend: wire.Backend{Name: t.Name, Address: t.Address, Priority: t.Priority, Weight: t.Weight}, Target: t.Host,
		}
	}
	return all
}

func targetsOf(backends []Backend) []dns.Target {
	all := make([]dns.Target, len(backends))
	for i, b := range backends {
		all[i] = dns.Target{Name: b.Name, Address: b.Address, Priority: b.Priority, Weight: b.Weight, Host: b.Target}
	}
	return all
}
