// Package machine holds the decision logic of service discovery. A service's answer is its list of
// backends. They come from the service's source: DNS, a static list, or leases. The package has
// three entry points:
//
//   - [Evaluate] computes the answer to a lookup from a replica's snapshot of a service. Start here.
//   - [Service.Reconcile] runs on the resolver. It decides which DNS queries to send and which
//     answers to store.
//   - [Expirer.Reconcile] runs on every replica. It decides which backend leases have expired.
//
// The package is deterministic: the same state, snapshot and time give the same result. An answer
// is never reported as fresher than the observations behind it. Time during which a lease could not
// be renewed, such as a NATS outage, does not count towards its expiry. The package does no I/O.
// Package resolve executes the returned effects and passes their results back to this package.
package machine

import (
	"time"

	"muster/functions/resolve/dns"
	"muster/wire"
)

// Timing of the resolver.
const (
	// takeoverDelay postpones a new resolver's first DNS queries. The previous resolver may just
	// have sent the same queries, and each name may be queried only once a second.
	takeoverDelay = 1200 * time.Millisecond
	// overdueGrace is how long publishing pauses after a lease has missed its renewal, to give
	// [Expirer.Reconcile] time to expire the lease. The answer is published as stale only if the lease
	// still exists afterwards.
	overdueGrace = 500 * time.Millisecond

	panicBackoff    = 10 * time.Second // how long a service is skipped after processing it panicked
	minDNSTTL       = time.Second      // the smallest TTL that package dns reports
	writeRetryDelay = time.Second      // wait before retrying a failed write
)

// Service is the resolver's state for one service: the DNS results so far, the last write and the
// operations in flight. The zero value is a service that has not been reconciled yet.
//
// The resolver stores each answer in two places: in the durable service record, and as a published
// answer ([Published]), a key that expires unless it is rewritten.
type Service struct {
	sourceID string   // hash of the source definition; see [SourceID]
	dnsState dnsState // used for DNS sources only

	lastStatus        string // status of the last answer written; "" before the first Reconcile
	lastBackends      Found  // backends of the last answer written
	writeFailed       bool   // the record or the published answer of the last write was not stored
	publishedRevision uint64 // revision of the published answer after the last write
	revisionKnown     bool   // publishedRevision is valid

	querying, writing bool // a DNS query or a write is in flight

	nextQuery time.Time // earliest time of the next DNS query
	lastWrite time.Time // when the last write was issued
	skipUntil time.Time // end of the backoff after a panic
	confirmThrottle
}

// Observation is the input of [Service.Reconcile]: a snapshot of the service and the resolver's own
// status.
type Observation struct {
	Seen            // the [Snapshot] of the service
	Doubt Staleness // why the snapshot may be out of date
	Begun time.Time // when this replica became the resolver
	Held  bool      // this replica is still the elected resolver
	Free  bool      // the limit on concurrent DNS queries allows another one
	Now   time.Time
}

// Effects lists the actions that the caller of [Service.Reconcile] must execute.
type Effects struct {
	Ask    *Query // DNS query to send, or nil; pass the result to [Service.Answered]
	Write  *Write // answer to store, or nil; pass the result to [Service.Stored]
	Gone   bool   // the service is removed or its record is corrupt: drop its state
	Forget uint64 // if non-zero, delete the published answer if it is at this revision
}

// Query is a request to resolve the SRV records of a name.
type Query struct {
	Of      string // source ID, to be passed to [Service.Answered]
	Name    string
	Servers []string // empty to use the system's DNS servers
}

// Reconcile reconciles one service. It returns the service's next state and the effects to execute.
func (s Service) Reconcile(in Observation) (Service, Effects) {
	kind := in.kind() // the kind of source; "" if the service does not exist
	switch {
	case in.Now.Before(s.skipUntil):
		return s, Effects{}
	case kind == "" || in.Record != nil && in.Record.Err != nil:
		return s.drop(in.Held)
	}
	s = s.initFromStored(kind, in)
	if kind == wire.SourceDNS {
		var effects Effects
		if !s.querying && !in.Now.Before(s.nextQuery) && in.Held && in.Free {
			s.querying = true
			source := in.Record.Value.Source.DNS
			effects.Ask = &Query{Of: s.sourceID, Name: source.Name, Servers: source.Servers}
		}
		s, effects.Write = s.publish(s.dnsState.answer(in.Service, in.Now), in)
		return s, effects
	}
	if in.Doubt.Why != nil {
		return s, Effects{}
	}
	a, err := Evaluate(in.Seen, in.Doubt, in.Now)
	if err != nil || !a.overdue.IsZero() && in.Now.Sub(a.overdue) < overdueGrace {
		return s, Effects{}
	}
	s, write := s.publish(a, in)
	return s, Effects{Write: write}
}

// drop discards the state of a service that was removed or whose record is corrupt and, on the
// resolver, requests the deletion of its published answer. While a write is in flight it does
// nothing, because that write could recreate the published answer after the deletion.
func (s Service) drop(isResolver bool) (Service, Effects) {
	if s.writing {
		return s, Effects{}
	}
	effects := Effects{Gone: true}
	if s.revisionKnown && isResolver {
		effects.Forget = s.publishedRevision
	}
	return Service{}, effects
}

// initFromStored initializes the state from stored data if the service is new to this resolver or
// its source has changed. Otherwise it returns s unchanged.
func (s Service) initFromStored(kind string, in Observation) Service {
	sourceID := ""
	if in.Record != nil {
		sourceID = in.Record.Value.sourceID
	}
	if s.sourceID == sourceID && s.lastStatus != "" {
		return s
	}
	s.sourceID, s.lastStatus, s.lastWrite = sourceID, wire.StatusUnresolved, time.Time{}
	if kind != wire.SourceDNS {
		return s
	}
	s.nextQuery = in.Begun.Add(takeoverDelay)
	// Continue from the previous resolver's published answer if it has not expired, belongs to the
	// same source and holds a DNS result.
	if c := in.Copied; c != nil && c.Err == nil && !c.Gone && c.Value.Of == sourceID && c.Value.Status != wire.StatusUnresolved {
		s.dnsState = stateFromPublished(c.Value, c.Stored)
		s.lastStatus = s.dnsState.status
		if due := s.dnsState.observed.Add(s.dnsState.ttl); s.lastStatus == wire.StatusFresh && due.After(s.nextQuery) {
			s.nextQuery = due
		}
		return s
	}
	s.dnsState = stateFromRecord(in.Record.Value, in.lastObserved(in.Now))
	return s
}

// lastObserved returns when DNS last returned the service's answer according to stored data, or now
// if no earlier time is stored.
func (s Snapshot) lastObserved(now time.Time) time.Time {
	r := s.Record.Value
	if c := s.Copied; c != nil && c.Err == nil && c.Value.Of == r.sourceID && c.Value.Status != wire.StatusUnresolved {
		return c.Stored.Add(-time.Duration(c.Value.AgeMS) * time.Millisecond)
	}
	if r.Answer != nil {
		if at := s.Confirmed.lastObserved(r.sourceID, r.Answer.ObservedAt); at.Before(now) {
			return at
		}
	}
	return now
}

// Answered applies the result r of a [Query] and schedules the next query. sourceID is the query's
// Of field, and rand is a random number in [0, 1) for jitter. The bool is false if the result was
// discarded because the source has changed or this replica is no longer the resolver.
func (s Service) Answered(sourceID string, r dns.Result, isResolver bool, rand float64, now time.Time) (Service, bool) {
	s.querying = false
	if s.sourceID != sourceID || !isResolver {
		return s, false
	}
	s.dnsState = s.dnsState.apply(r)
	wait := dns.Next(r, s.dnsState.failures, rand)
	if r.TTL == minDNSTTL { // r may be reused from another service's query; deduct its age from so short a TTL
		wait -= now.Sub(r.At)
	}
	s.nextQuery = now.Add(wait)
	return s, true
}

// Status returns the status and the number of backends according to the DNS results so far.
func (s Service) Status() (status string, backends int) {
	return s.dnsState.status, len(s.dnsState.backends)
}

// Panicked records that processing the service panicked, and skips the service for panicBackoff.
// Failing over would not help, because the next resolver would panic on the same data.
func (s Service) Panicked(now time.Time) Service {
	s.skipUntil = now.Add(panicBackoff)
	return s
}
