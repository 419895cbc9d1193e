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
// the operations in flight. One replica at a time is the resolver, which queries DNS and publishes
// answers. Time passes and operations complete only when the test calls a method.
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
	name   string
	record *Item[*Record]
	copied *Item[*Published]
	leases []Item[*Lease]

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
	w := &simulation{failer: t, choose: choose, now: at(0), lastQuery: map[string]time.Time{}}
	for i := range numDNS + numLeases {
		source := &wire.Source{Leases: &struct{}{}}
		if i < numDNS {
			source = &wire.Source{DNS: &wire.DNSSource{Name: fmt.Sprintf("_s%d._tcp.rack.internal", i/2)}}
		}
		r := &Record{}
		r.Define(source, w.now)
		s := &modelService{name: fmt.Sprint("s", i), record: &Item[*Record]{Key: fmt.Sprint("s", i), Revision: w.nextRevision(), Stored: w.now, Value: r}}
		if i >= numDNS {
			w.register(s, "a")
		}
		w.services = append(w.services, s)
	}
	w.takeOver()
	return w
}

func (w *simulation) nextRevision() uint64 { w.revision++; return w.revision }

// takeOver simulates a failover to a new resolver. Operations in flight are lost.
func (w *simulation) takeOver() {
	w.electedAt, w.states, w.clientLastQuery = w.now, map[string]Service{}, map[string]time.Time{}
	for _, s := range w.services {
		s.query, s.write = nil, nil
	}
}

func (s *modelService) seen() Snapshot {
	return Snapshot{Service: s.name, Record: s.record, Copied: s.copied, Leases: s.leases}
}

// advance moves the clock forward by d and reconciles every service.
func (w *simulation) advance(d time.Duration) {
	w.now = w.now.Add(d)
	for _, s := range w.services {
		w.sendQuery(s)
		w.reconcile(s)
	}
}

// sendQuery sends the service's pending query if the per-name rate limit allows it.
func (w *simulation) sendQuery(s *modelService) {
	if s.query == nil || !s.sentAt.IsZero() || w.now.Sub(w.clientLastQuery[s.query.Name]) < clientPause {
		return
	}
	if gap := w.now.Sub(w.lastQuery[s.query.Name]); gap < time.Second {
		w.fail("two queries for %s within %v", s.query.Name, gap)
	}
	s.sentAt, w.clientLastQuery[s.query.Name], w.lastQuery[s.query.Name] = w.now, w.now, w.now
}

func (w *simulation) reconcile(s *modelService) {
	next, effects := w.states[s.name].Reconcile(Observation{Seen: s.seen(), Begun: w.electedAt, Held: true, Free: true, Now: w.now})
	w.states[s.name] = next
	if effects.Ask != nil {
		if s.query != nil {
			w.fail("%s has two DNS queries in flight", s.name)
		}
		s.query, s.sentAt = effects.Ask, time.Time{}
		w.sendQuery(s)
	}
	if effects.Write != nil {
		if s.write != nil {
			w.fail("%s has two writes in flight", s.name)
		}
		s.write = effects.Write
	}
	w.checkLookup(s)
}

// answer completes the service's DNS query with the given outcome and backend names.
func (w *simulation) answer(s *modelService, outcome dns.Outcome, names ...string) {
	r := result(outcome, w.now.Sub(start).Seconds(), names...)
	wasEmpty := len(s.truth) > 0 && s.truth[len(s.truth)-1].names == ""
	if outcome == dns.Answer || outcome == dns.Absent && (s.lastAbsent || wasEmpty) {
		s.truth = append(s.truth, observation{w.now, strings.Join(names, " ")})
	}
	s.lastAbsent = outcome == dns.Absent
	q := s.query
	s.query = nil
	next, ok := w.states[s.name].Answered(q.Of, r, true, 0, w.now)
	if !ok {
		w.fail("the DNS result for %s was discarded", s.name)
	}
	w.states[s.name] = next
	w.reconcile(s)
}

// store completes the write in flight. recordOK and copyOK select whether the writes of the service
// record and of the published answer succeed.
func (w *simulation) store(s *modelService, recordOK, copyOK bool) {
	write, o := s.write, Stored{}
	s.write = nil
	if o.Recorded = write.Record == nil || recordOK; o.Recorded && write.Record != nil {
		doc := *s.record.Value
		if doc.Answered(write.Of, *write.Record) {
			s.record = &Item[*Record]{Key: s.name, Revision: w.nextRevision(), Stored: w.now, Value: &doc}
		}
	}
	if copyOK {
		if last := s.copied; write.Sure && last != nil && last.Revision != write.Follows {
			w.fail("the published answer of %s is at another revision: expected %d, found %d", s.name, write.Follows, last.Revision)
		}
		c, err := DecodePublished(write.Copy(w.now))
		if err != nil {
			w.fail("%v", err)
		}
		if c.Status == wire.StatusStale || c.Status == wire.StatusFresh && w.now.Sub(write.createdAt) < time.Second {
			w.checkClaim(s, c.Status, names(c.Backends), w.now.Add(-time.Duration(c.AgeMS)*time.Millisecond))
		}
		s.copied = &Item[*Published]{Key: s.name, Revision: w.nextRevision(), Stored: w.now, Value: c}
		o.Copy = s.copied.Revision
	}
	w.states[s.name] = w.states[s.name].Stored(write, o)
	w.reconcile(s)
}

func (w *simulation) register(s *modelService, name string) {
	l := &Lease{}
	l.Register("", "token", "[fd00::1]:80", time.Hour, w.now)
	w.put(s, name, l)
}

func (w *simulation) put(s *modelService, name string, l *Lease) {
	s.leases = slices.DeleteFunc(slices.Clone(s.leases), func(l Item[*Lease]) bool { return l.Key == s.name+"."+name })
	if !l.Ended {
		s.leases = append(s.leases, Item[*Lease]{Key: s.name + "." + name, Revision: w.nextRevision(), Stored: w.now, Value: l})
	}
	liveNames := ""
	for _, l := range s.leases {
		liveNames += " " + strings.TrimPrefix(l.Key, s.name+".")
	}
	s.truth = append(s.truth, observation{w.now, strings.TrimSpace(liveNames)})
}

// checkLookup verifies the answer that a lookup would return against the source's history.
func (w *simulation) checkLookup(s *modelService) {
	a, err := Evaluate(s.seen(), Staleness{}, w.now)
	switch {
	case err == nil:
		w.checkClaim(s, a.Status, names(a.Backends), a.observed)
	case wire.AsError(err).Code != wire.NotResolvedYet:
		w.fail("%s: %v", s.name, err)
	}
}

// checkClaim verifies an answer that claims that the named backends existed at time observed. A
// stale answer may match any set in the source's history. A fresh answer must match the set that
// was current at that time.
func (w *simulation) checkClaim(s *modelService, status, names string, observed time.Time) {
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
		w.fail("%s was %s with %q %v ago, but the source had %v", s.name, status, names, w.now.Sub(observed), candidates)
	}
	if age := w.now.Sub(observed); s.usesDNS() && status == wire.StatusFresh && age > answerTTL+wire.FreshFor {
		w.fail("%s is fresh after %v", s.name, age)
	}
}

func (s *modelService) usesDNS() bool { return s.record.Value.Source.DNS != nil }

// settle lets all operations succeed for nine seconds, and verifies that the stored answers
// converge on the source's latest backends.
func (w *simulation) settle() {
	for i := range 9 {
		w.advance(time.Second)
		for _, s := range w.services {
			w.storeAll(s)
			if s.query != nil && !s.sentAt.IsZero() {
				w.answer(s, dns.Answer, "z")
				w.storeAll(s)
			}
			if i == 0 && !s.usesDNS() || i == 8 {
				w.checkConverged(s)
			}
		}
	}
}

func (w *simulation) storeAll(s *modelService) {
	for s.write != nil {
		w.store(s, true, true)
	}
}

// checkConverged verifies that the record and the published answer hold the latest backends.
func (w *simulation) checkConverged(s *modelService) {
	want, c, r := s.truth[len(s.truth)-1].names, s.copied, s.record.Value.Answer
	if c == nil || r == nil || c.Value.Status != wire.StatusFresh || names(c.Value.Backends) != want || names(r.Backends) != want {
		w.fail("%s has backends %q, but published %+v and recorded %+v", s.name, want, c, r)
	}
	if s.usesDNS() && want != "z" {
		w.fail("%s was not queried again", s.name)
	}
}

func (w *simulation) fail(format string, args ...any) {
	w.Helper()
	w.Fatalf("%s\nafter %s", fmt.Sprintf(format, args...), strings.Join(w.history, ", "))
}
