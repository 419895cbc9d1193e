package machine

import (
	"cmp"
	"time"

	"muster/wire"
)

// Write is an instruction to store a service's answer. The resolver executes up to three writes to
// NATS KV buckets, in this order:
//
//  1. the durable service record, if the set of backends has changed;
//  2. the published answer ([Published]), an expiring key that replicas and clients watch;
//  3. the confirmation ([Confirmed]), which stores when DNS last returned the answer.
//
// With this order, a reader of the published answer also finds the updated record, unless the write
// of the record failed. In that case the answer is still published, but not confirmed.
type Write struct {
	Of       string // ID of the source that produced the answer; see [SourceID]
	Record   *Found // answer to save in the record; nil to skip that write
	Follows  uint64 // revision of the published answer that the compare-and-set write expects
	Sure     bool   // Follows is valid; if false, read the revision first
	Confirms bool   // write the confirmation too

	published Published
	age       time.Duration // age of the answer at createdAt
	createdAt time.Time     // when this Write was created
	observed  time.Time     // when the source produced the answer
}

// Copy encodes the published answer for writing at time now. Writing the record may have taken a
// while, so Copy updates the answer's age and marks a DNS answer as stale if it has expired.
func (w *Write) Copy(now time.Time) []byte {
	c := w.published
	age := w.age + now.Sub(w.createdAt)
	c.AgeMS = age.Milliseconds()
	// FreshFor is a grace period after the answer's TTL.
	if ttl, err := c.Lasts(); err == nil && c.Source == wire.SourceDNS && c.Status == wire.StatusFresh && age > ttl+wire.FreshFor {
		c.Status, c.Reason = wire.StatusStale, cmp.Or(c.Reason, "the DNS answer expired and was not refreshed")
	}
	return Encode(&c)
}

// Confirmation encodes the confirmation for writing at time now.
func (w *Write) Confirmation(now time.Time) []byte {
	return Encode(&Confirmed{Of: w.Of, AgeMS: now.Sub(w.observed).Milliseconds()})
}

// Stored is the result of executing a [Write].
type Stored struct {
	Recorded  bool   // the record was written or needed no write
	Copy      uint64 // new revision of the published answer; 0 if the write failed or timed out
	Confirmed bool   // the confirmation was written
}

// publish returns the next state of the service, and a Write for answer a. in is the resolver's
// current snapshot of the service. The Write is nil if none is needed, another one is in flight, or
// this replica is no longer the resolver.
func (s Service) publish(a Answer, in Observation) (Service, *Write) {
	set := Found{Backends: a.Backends, Complete: a.complete, ObservedAt: a.observed.UTC()}
	if s.writing || !in.Held || !s.needsWrite(a, set, in.Now) {
		return s, nil
	}
	w := &Write{Of: s.sourceID, Follows: s.publishedRevision, Sure: s.revisionKnown, age: a.age, createdAt: in.Now, observed: a.observed, published: Published{Copy: wire.Copy[Backend]{
		Service: in.Service, Status: a.Status, Complete: a.complete, Backends: a.Backends, Source: a.source,
		ObservedAt: set.ObservedAt, Reason: a.reason, Of: s.sourceID,
	}}}
	if a.source == wire.SourceDNS && s.dnsState.ttl > 0 {
		w.published.TTL = s.dnsState.ttl.String()
	}
	if a.Status != wire.StatusUnresolved { // unresolved: the source has produced no answer yet
		if s.sourceID != "" && !in.isRecorded(s.sourceID, set) {
			w.Record = &set
		}
		w.Confirms = a.source == wire.SourceDNS && s.confirmThrottle.allow(a.observed, in.Now)
	}
	s.writing, s.lastStatus, s.lastBackends, s.lastWrite, s.writeFailed = true, a.Status, set, in.Now, false
	return s, w
}

// needsWrite reports whether answer a must be written; set holds the backends of a. A write is
// needed if the status or the backends have changed, if DNS has returned the answer again (so that
// readers do not consider it expired), or if the published answer is due for its periodic refresh.
// After a failed write, only the retry delay matters: a write is needed once it has passed.
func (s Service) needsWrite(a Answer, set Found, now time.Time) bool {
	sinceWrite := now.Sub(s.lastWrite)
	if s.writeFailed {
		return sinceWrite >= writeRetryDelay
	}
	return s.lastStatus != a.Status || !s.lastBackends.equal(set) || sinceWrite >= wire.CopyRefresh ||
		a.source == wire.SourceDNS && !set.ObservedAt.Equal(s.lastBackends.ObservedAt)
}

// isRecorded reports whether the service record in snapshot s is readable, has the given source and
// already holds answer f.
func (s Snapshot) isRecorded(sourceID string, f Found) bool {
	return s.Record != nil && s.Record.Err == nil && s.Record.Value.sourceID == sourceID && s.Record.Value.Answer != nil && s.Record.Value.Answer.equal(f)
}

// Stored returns the service's state after w was executed with the given result.
func (s Service) Stored(w *Write, result Stored) Service {
	s.writing, s.publishedRevision, s.revisionKnown, s.writeFailed = false, result.Copy, result.Copy != 0, !result.Recorded || result.Copy == 0
	if result.Confirmed {
		s.confirmThrottle.confirmed = w.observed
	}
	return s
}
