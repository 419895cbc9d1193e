package machine

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/functions/resolve/dns"
	"muster/wire"
)

// simulation models the environment of [Service] in place of package resolve: the buckets, DNS and
// the operations in flight. Time passes and operations complete only when the test calls a method.
type simulation struct {
	failer
	choose    choice
	now       time.Time
	revision  uint64
	services  []*modelService
	lastQuery map[string]time.Time // by DNS name: when any resolver last sent a query
	history   []string             // events so far, for failure messages

	// State of the current resolver. Operations of earlier resolvers are dropped.
	electedAt       time.Time
	states          map[string]Service
	clientLastQuery map[string]time.Time // by DNS name: when this resolver last sent a query
}

// modelService holds the stored data of a service and its operations in flight.
type modelService struct {
	name      string
	record    *Item[*Record]
	published *Item[*Published]
	leases    []Item[*Lease]

	query  *Query
	sentAt time.Time // when query was sent; zero while it waits for the rate limit
	write  *Write

	truth      []observation // every set of backends that the source has had, oldest first
	lastAbsent bool          // the last DNS result was dns.Absent
}

// observation is the set of backends that a source had at one time.
type observation struct {
	at    time.Time
	names string // backend names, separated by spaces
}

// clientPause is the minimum interval that package dns keeps between two queries for a name.
const clientPause = 1100 * time.Millisecond

// newSimulation creates numDNS services with DNS sources and numLeases services with leases. Each
// pair of DNS services shares one DNS name.
func newSimulation(t failer, choose choice, numDNS, numLeases int) *simulation {
	sim := &simulation{failer: t, choose: choose, now: at(0), lastQuery: map[string]time.Time{}}
	for i := range numDNS + numLeases {
		source := &wire.Source{Leases: &struct{}{}}
		if i < numDNS {
			source = &wire.Source{DNS: &wire.DNSSource{Name: fmt.Sprintf("_s%d._tcp.rack.internal", i/2)}}
		}
		r := &Record{}
		r.Define(source, sim.now)
		s := &modelService{name: fmt.Sprint("s", i), record: &Item[*Record]{Key: fmt.Sprint("s", i), Revision: sim.nextRevision(), Stored: sim.now, Value: r}}
		if i >= numDNS {
			sim.register(s, "a")
		}
		sim.services = append(sim.services, s)
	}
	sim.takeOver()
	return sim
}

func (sim *simulation) nextRevision() uint64 { sim.revision++; return sim.revision }

// takeOver simulates a failover to a new resolver. Operations in flight are lost.
func (sim *simulation) takeOver() {
	sim.electedAt, sim.states, sim.clientLastQuery = sim.now, map[string]Service{}, map[string]time.Time{}
	for _, s := range sim.services {
		s.query, s.write = nil, nil
	}
}

func (s *modelService) snapshot() Snapshot {
	return Snapshot{Service: s.name, Record: s.record, Copied: s.published, Leases: s.leases}
}

// advance moves the clock forward by d and reconciles every service.
func (sim *simulation) advance(d time.Duration) {
	sim.now = sim.now.Add(d)
	for _, s := range sim.services {
		sim.sendQuery(s)
		sim.reconcile(s)
	}
}

// sendQuery sends the service's pending query if the per-name rate limit allows it.
func (sim *simulation) sendQuery(s *modelService) {
	if s.query == nil || !s.sentAt.IsZero() || sim.now.Sub(sim.clientLastQuery[s.query.Name]) < clientPause {
		return
	}
	if gap := sim.now.Sub(sim.lastQuery[s.query.Name]); gap < time.Second {
		sim.fail("two queries for %s within %v", s.query.Name, gap)
	}
	s.sentAt, sim.clientLastQuery[s.query.Name], sim.lastQuery[s.query.Name] = sim.now, sim.now, sim.now
}

func (sim *simulation) reconcile(s *modelService) {
	next, effects := sim.states[s.name].Reconcile(Observation{Seen: s.snapshot(), Begun: sim.electedAt, Held: true, Free: true, Now: sim.now})
	sim.states[s.name] = next
	if effects.Ask != nil {
		if s.query != nil {
			sim.fail("%s has two DNS queries in flight", s.name)
		}
		s.query, s.sentAt = effects.Ask, time.Time{}
		sim.sendQuery(s)
	}
	if effects.Write != nil {
		if s.write != nil {
			sim.fail("%s has two writes in flight", s.name)
		}
		s.write = effects.Write
	}
	sim.checkLookup(s)
}

// answer completes the service's DNS query with the given outcome and backend names.
func (sim *simulation) answer(s *modelService, outcome dns.Outcome, names ...string) {
	r := result(outcome, sim.now.Sub(start).Seconds(), names...)
	wasEmpty := len(s.truth) > 0 && s.truth[len(s.truth)-1].names == ""
	if outcome == dns.Answer || outcome == dns.Absent && (s.lastAbsent || wasEmpty) {
		s.truth = append(s.truth, observation{sim.now, strings.Join(names, " ")})
	}
	s.lastAbsent = outcome == dns.Absent
	q := s.query
	s.query = nil
	next, ok := sim.states[s.name].Answered(q.Of, r, true, 0, sim.now)
	if !ok {
		sim.fail("the DNS result for %s was discarded", s.name)
	}
	sim.states[s.name] = next
	sim.reconcile(s)
}

// store completes the write in flight. recordOK and publishedOK select whether the writes of the service
// record and of the published answer succeed.
func (sim *simulation) store(s *modelService, recordOK, publishedOK bool) {
	write, o := s.write, Stored{}
	s.write = nil
	if o.Recorded = write.Record == nil || recordOK; o.Recorded && write.Record != nil {
		doc := *s.record.Value
		if doc.SaveAnswer(write.Of, *write.Record) {
			s.record = &Item[*Record]{Key: s.name, Revision: sim.nextRevision(), Stored: sim.now, Value: &doc}
		}
	}
	if publishedOK {
		if last := s.published; write.Sure && last != nil && last.Revision != write.Follows {
			sim.fail("the published answer of %s is at another revision: expected %d, found %d", s.name, write.Follows, last.Revision)
		}
		c, err := DecodePublished(write.Copy(sim.now))
		if err != nil {
			sim.fail("%v", err)
		}
		if c.Status == wire.StatusStale || c.Status == wire.StatusFresh && sim.now.Sub(write.createdAt) < time.Second {
			sim.checkClaim(s, c.Status, names(c.Backends), sim.now.Add(-time.Duration(c.AgeMS)*time.Millisecond))
		}
		s.published = &Item[*Published]{Key: s.name, Revision: sim.nextRevision(), Stored: sim.now, Value: c}
		o.Copy = s.published.Revision
	}
	sim.states[s.name] = sim.states[s.name].Stored(write, o)
	sim.reconcile(s)
}

func (sim *simulation) register(s *modelService, name string) {
	l := &Lease{}
	l.Register("", "token", "[fd00::1]:80", time.Hour, sim.now)
	sim.put(s, name, l)
}

func (sim *simulation) put(s *modelService, name string, l *Lease) {
	s.leases = slices.DeleteFunc(slices.Clone(s.leases), func(l Item[*Lease]) bool { return l.Key == s.name+"."+name })
	if !l.Ended {
		s.leases = append(s.leases, Item[*Lease]{Key: s.name + "." + name, Revision: sim.nextRevision(), Stored: sim.now, Value: l})
	}
	liveNames := ""
	for _, l := range s.leases {
		liveNames += " " + strings.TrimPrefix(l.Key, s.name+".")
	}
	s.truth = append(s.truth, observation{sim.now, strings.TrimSpace(liveNames)})
}

// checkLookup verifies the answer that a lookup would return against the source's history.
func (sim *simulation) checkLookup(s *modelService) {
	a, err := Evaluate(s.snapshot(), Staleness{}, sim.now)
	switch {
	case err == nil:
		sim.checkClaim(s, a.Status, names(a.Backends), a.observed)
	case wire.AsError(err).Code != wire.NotResolvedYet:
		sim.fail("%s: %v", s.name, err)
	}
}

// checkClaim verifies an answer that claims that the named backends existed at time observed. A
// stale answer may match any set in the source's history. A fresh answer must match the set that
// was current at that time.
func (sim *simulation) checkClaim(s *modelService, status, names string, observed time.Time) {
	candidates := s.truth
	if status == wire.StatusFresh {
		for len(candidates) > 0 && candidates[len(candidates)-1].at.Sub(observed) > time.Millisecond { // Ages have millisecond precision.
			candidates = candidates[:len(candidates)-1]
		}
		first := len(candidates) - 1
		for first > 0 && observed.Sub(candidates[first].at) <= time.Millisecond { // Several sets can share one instant.
			first--
		}
		candidates = candidates[max(first, 0):]
	}
	if !slices.ContainsFunc(candidates, func(x observation) bool {
		// DNS is observed only when it answers.
		timeMatches := !s.usesDNS() || status != wire.StatusFresh || observed.Sub(x.at) <= time.Millisecond
		return x.names == names && timeMatches
	}) {
		sim.fail("%s was %s with %q %v ago, but the source had %v", s.name, status, names, sim.now.Sub(observed), candidates)
	}
	if age := sim.now.Sub(observed); s.usesDNS() && status == wire.StatusFresh && age > answerTTL+wire.FreshFor {
		sim.fail("%s is fresh after %v", s.name, age)
	}
}

func (s *modelService) usesDNS() bool { return s.record.Value.Source.DNS != nil }

// settle lets all operations succeed for nine seconds, and verifies that the stored answers
// converge on the source's latest backends.
func (sim *simulation) settle() {
	for i := range 9 {
		sim.advance(time.Second)
		for _, s := range sim.services {
			sim.storeAll(s)
			if s.query != nil && !s.sentAt.IsZero() {
				sim.answer(s, dns.Answer, "z")
				sim.storeAll(s)
			}
			if i == 0 && !s.usesDNS() || i == 8 {
				sim.checkConverged(s)
			}
		}
	}
}

func (sim *simulation) storeAll(s *modelService) {
	for s.write != nil {
		sim.store(s, true, true)
	}
}

// checkConverged verifies that the record and the published answer hold the latest backends.
func (sim *simulation) checkConverged(s *modelService) {
	want, c, r := s.truth[len(s.truth)-1].names, s.published, s.record.Value.Answer
	if c == nil || r == nil || c.Value.Status != wire.StatusFresh || names(c.Value.Backends) != want || names(r.Backends) != want {
		sim.fail("%s has backends %q, but published %+v and recorded %+v", s.name, want, c, r)
	}
	if s.usesDNS() && want != "z" {
		sim.fail("%s was not queried again", s.name)
	}
}

func (sim *simulation) fail(format string, args ...any) {
	sim.Helper()
	sim.Fatalf("%s\nafter %s", fmt.Sprintf(format, args...), strings.Join(sim.history, ", "))
}
