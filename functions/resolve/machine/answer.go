package machine

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// This file computes the answer to a service lookup ([Evaluate]). A replica answers from its
// in-memory copies of three key-value buckets: service records, backend leases and published
// answers.

// Item is a replica's in-memory copy of one key of a bucket.
type Item[T any] struct {
	Key      string
	Value    T
	Err      error // non-nil if the stored value could not be decoded
	Revision uint64
	Stored   time.Time // when the value was written, on this process's clock
	Gone     bool      // the key was deleted or has expired; Value is its last value
}

// Snapshot holds everything that a replica has observed about one service.
type Snapshot struct {
	Service string
	Record  *Item[*Record]    // the service's definition; nil if there is no record
	Copied  *Item[*Published] // the published answer, possibly expired; nil if never observed
	Leases  []Item[*Lease]    // the leases of registered backends, sorted by backend name

	// Confirmed is when DNS last returned the backends that are stored in Record. It is nil if that
	// time is unknown. It is also nil while Copied has not expired, because Copied then gives the
	// age.
	Confirmed *Confirmed
}

// Staleness describes why a [Snapshot] may be out of date, for example because the replica is
// disconnected from NATS. The zero value means that the snapshot is current.
type Staleness struct {
	Why   error     // the cause; nil if the snapshot is current
	Since time.Time // when the snapshot was last known to be current
	Never bool      // a needed bucket has never been read; implies that Why is set
}

// kind returns the service's source kind; see [KindOf].
func (s Snapshot) kind() string {
	if s.Record == nil || s.Record.Err != nil {
		return KindOf(nil, len(s.Leases) > 0)
	}
	return KindOf(s.Record.Value, len(s.Leases) > 0)
}

// KindOf returns the kind of a service's source: wire.SourceDNS, SourceStatic or SourceLeases, or
// "" if the service does not exist. r is nil if the record is missing or corrupt. A service that
// has leases but no defined source counts as SourceLeases.
func KindOf(r *Record, hasLeases bool) string {
	if r != nil {
		if k := r.Source.Kind(); k != "" {
			return k
		}
	}
	if hasLeases {
		return wire.SourceLeases
	}
	return ""
}

// Evaluate computes the lookup answer for a service at time now. An error is a [*wire.Error] with the
// code ServiceNotFound, NotResolvedYet or CorruptRecord.
//
// The answer is fresh only if d reports no problem and the condition for its source holds:
//
//   - static: no further condition. A stale answer lists the backends in the record.
//   - leases: no lease is past its TTL. A stale answer lists the backends that were live when the
//     leases were last observed, including overdue ones. If the leases were never observed, the
//     error is NotResolvedYet.
//   - dns: the last successful DNS answer is not older than its TTL plus [wire.FreshFor], and no
//     query has failed since. A stale answer lists the backends of that DNS answer.
func Evaluate(s Snapshot, d Staleness, now time.Time) (Answer, error) {
	if s.Record != nil && s.Record.Err != nil {
		return Answer{}, wire.Errorf(wire.CorruptRecord, "the record of service %s cannot be read", s.Service).Because(s.Record.Err).
			With("bucket", wire.BucketServices).With("key", s.Service).With("revision", s.Record.Revision)
	}
	a := Answer{service: s.Service, source: s.kind(), complete: true, Status: wire.StatusFresh, observed: now}
	if s.Record != nil {
		a.revision = s.Record.Revision
	}
	if d.Why != nil {
		a.markStale(d.Why.Error())
		a.observed = d.Since
	}
	switch a.source {
	case wire.SourceStatic:
		a.Backends = staticBackends(s.Record.Value.Source.Static)
	case wire.SourceLeases:
		if d.Never {
			return Answer{}, notResolvedError(s.Service, d.Why.Error())
		}
		asOf := now
		if d.Why != nil { // Renewals after d.Since are invisible, so do not count them as missed.
			asOf = d.Since
		}
		a.addLeases(s.Leases, asOf, now)
		if err := s.corruptLeaseError(); err != nil && len(a.Backends) == 0 {
			return Answer{}, err // The corrupt lease may be a live backend, so "no backends" could be wrong.
		}
	case wire.SourceDNS:
		if err := a.fillFromPublished(s, d, now); err != nil {
			return Answer{}, err
		}
	default:
		return Answer{}, wire.Errorf(wire.ServiceNotFound, "service %s is not defined and has no registered backends", s.Service)
	}
	a.age = max(now.Sub(a.observed), 0)
	return a, nil
}

// corruptLeaseError returns a CorruptRecord error for the first lease that could not be decoded, or
// nil if all leases are valid.
func (s Snapshot) corruptLeaseError() error {
	for _, l := range s.Leases {
		if l.Err != nil {
			return wire.Errorf(wire.CorruptRecord, "the lease %s cannot be read", l.Key).Because(l.Err).
				With("bucket", wire.BucketBackends).With("key", l.Key).With("revision", l.Revision)
		}
	}
	return nil
}

func (a *Answer) markStale(reason string) {
	a.Status = wire.StatusStale
	a.addReason(reason)
}

func (a *Answer) addReason(reason string) {
	if a.reason != "" {
		a.reason += "; "
	}
	a.reason += reason
}

// addLeases adds a backend for each live lease. A lease that is past its TTL at time asOf makes the
// answer stale, but stays in the answer until a replica marks the lease as ended: an outage may
// have prevented the backend from renewing it.
func (a *Answer) addLeases(leases []Item[*Lease], asOf, now time.Time) {
	for _, l := range leases {
		name := l.Key[strings.IndexByte(l.Key, '.')+1:] // the key is service.backend
		switch {
		case l.Gone:
		case l.Err != nil:
			a.complete = false
			a.addReason("the lease of backend " + name + " cannot be read")
		case l.Value.isLive(): // not marked as ended, although possibly past its TTL
			if end := l.Stored.Add(l.Value.ttl); !asOf.Before(end) {
				a.markOverdue(end)
			}
			expires := expiresAt(l, now)
			a.Backends = append(a.Backends, Backend{Backend: wire.Backend{Name: name, Address: l.Value.Address, ExpiresAt: &expires}})
		}
	}
}

// markOverdue marks the answer as stale because one of its leases passed its TTL at time end. The
// age of the answer then counts from the earliest such time, at the latest.
func (a *Answer) markOverdue(end time.Time) {
	if a.overdue.IsZero() {
		a.markStale("a backend has not renewed its lease, possibly because of an outage")
	}
	if a.overdue.IsZero() || end.Before(a.overdue) {
		a.overdue = end
	}
	if end.Before(a.observed) {
		a.observed = end
	}
}

// expiresAt returns the wall-clock expiry time to report for a lease. It prefers the time that is
// stored in the lease and was returned to the backend, so that all replicas report the same value.
// If that time is maxClockSkew or more away from the write time plus the TTL on this process's
// clock, it returns the latter.
func expiresAt(l Item[*Lease], now time.Time) time.Time {
	local := now.Add(l.Stored.Add(l.Value.ttl).Sub(now)).UTC()
	if local.Sub(l.Value.ExpiresAt).Abs() < maxClockSkew {
		return l.Value.ExpiresAt
	}
	return local
}

const maxClockSkew = time.Second

// fillFromPublished fills in the answer for a DNS source from the answer that the resolver has
// published. If there is no usable published answer, it falls back to fillFromRecord.
func (a *Answer) fillFromPublished(s Snapshot, d Staleness, now time.Time) error {
	c := s.Copied
	// The source ID differs if the service has been redefined since.
	if c == nil || c.Err != nil || c.Value.Of != s.Record.Value.sourceID {
		return a.fillFromRecord(s, d, now)
	}
	v := c.Value
	if v.Status == wire.StatusUnresolved {
		if c.Gone {
			return a.fillFromRecord(s, d, now)
		}
		return notResolvedError(s.Service, v.Reason)
	}
	// AgeMS is the age that the answer had when it was published.
	a.observed = c.Stored.Add(-time.Duration(v.AgeMS) * time.Millisecond)
	a.Backends, a.complete = v.Backends, v.Complete
	if v.Reason != "" {
		a.addReason(v.Reason)
	}
	switch {
	case c.Gone:
		a.markStale(errNoResolver.Error())
	case v.Status != wire.StatusFresh:
		a.Status = wire.StatusStale
	case now.Sub(a.observed) > v.ttl+wire.FreshFor:
		a.markStale("the DNS answer expired and was not refreshed")
	}
	return nil
}

// fillFromRecord fills in the answer for a DNS source from the last answer that was saved in the
// service record. The result is always stale.
func (a *Answer) fillFromRecord(s Snapshot, d Staleness, now time.Time) error {
	r := s.Record.Value
	if r.Answer == nil && d.Why == nil && s.Copied == nil && now.Sub(s.Record.Stored) < firstAnswerGrace {
		return notResolvedError(s.Service, "waiting for the first DNS answer")
	}
	if r.Answer == nil {
		return notResolvedError(s.Service, cmp.Or(d.Why, errNoResolver).Error())
	}
	a.Backends, a.complete = r.Answer.Backends, r.Answer.Complete
	// Use the time in the record, unless DNS is known to have returned the same answer later.
	a.observed = s.Confirmed.lastObserved(r.sourceID, r.Answer.ObservedAt)
	if d.Why == nil {
		a.markStale(errNoResolver.Error())
	}
	return nil
}

var errNoResolver = errors.New("no replica is resolving the service")

// firstAnswerGrace is how long the resolver may take to pick up a newly defined service before
// lookups report errNoResolver.
const firstAnswerGrace = 3 * time.Second

func notResolvedError(service, reason string) error {
	return wire.Errorf(wire.NotResolvedYet, "service %s was not resolved yet: %s", service, reason)
}

// Within returns a TooStale error if the answer is older than maxAge.
func (a Answer) Within(maxAge time.Duration) error {
	if a.age <= maxAge {
		return nil
	}
	return wire.Errorf(wire.TooStale, "the last answer for service %s is %v old", a.service, a.age.Round(time.Millisecond)).
		With("age_ms", a.age.Milliseconds()).With("max_age", maxAge.String()).With("reason", a.reason)
}

// Answer is the reply to a lookup. It is encoded as a [wire.Answer].
type Answer struct {
	service, source, Status, reason string // source is the source kind; Status is a wire.Status constant

	complete bool // see [Answer.Complete]
	Backends []Backend
	revision uint64        // revision of the service record; 0 if there is none
	observed time.Time     // when Backends was last known to be correct
	overdue  time.Time     // earliest missed lease deadline; zero if no lease is overdue
	age      time.Duration // time since observed
}

// Complete reports whether every backend could be determined. It is false if a lease is corrupt, or
// if an SRV target did not resolve and is missing or listed with its previous address.
func (a Answer) Complete() bool { return a.complete }

// Reason explains why the answer is stale or incomplete. It is empty otherwise.
func (a Answer) Reason() string { return a.reason }

// AppendJSON appends the answer to b in the JSON form of [wire.Answer].
func (a Answer) AppendJSON(b []byte) []byte {
	b = slices.Grow(b, 256+160*len(a.Backends))
	b = append(b, `{"service":"`...)
	b = append(b, a.service...) // Service names, statuses and source kinds need no escaping.
	b = append(b, `","status":"`...)
	b = append(b, a.Status...)
	b = append(b, `","complete":`...)
	b = strconv.AppendBool(b, a.complete)
	b = append(b, `,"backends":[`...)
	for i := range a.Backends {
		if i > 0 {
			b = append(b, ',')
		}
		b = appendBackend(b, &a.Backends[i])
	}
	b = append(b, `],"source":"`...)
	b = append(b, a.source...)
	b = append(b, `","revision":`...)
	b = strconv.AppendUint(b, a.revision, 10)
	b = append(b, `,"observed_at":"`...)
	b = a.observed.UTC().AppendFormat(b, time.RFC3339Nano)
	b = append(b, `","age_ms":`...)
	b = strconv.AppendInt(b, a.age.Milliseconds(), 10)
	b = append(b, `,"reason":`...)
	b = appendQuoted(b, a.reason)
	return append(b, '}')
}

func appendBackend(b []byte, backend *Backend) []byte {
	b = append(b, `{"name":`...)
	b = appendQuoted(b, backend.Name)
	b = append(b, `,"address":`...)
	b = appendQuoted(b, backend.Address)
	b = append(b, `,"priority":`...)
	b = strconv.AppendUint(b, uint64(backend.Priority), 10)
	b = append(b, `,"weight":`...)
	b = strconv.AppendUint(b, uint64(backend.Weight), 10)
	if backend.ExpiresAt != nil {
		b = append(b, `,"expires_at":"`...)
		b = backend.ExpiresAt.UTC().AppendFormat(b, time.RFC3339Nano)
		b = append(b, '"')
	}
	return append(b, '}')
}

// appendQuoted appends s as a JSON string. It replaces invalid UTF-8, which can occur in values
// that an operator wrote directly to a bucket.
func appendQuoted(b []byte, s string) []byte {
	out, err := jsontext.AppendQuote(b, s)
	if err != nil {
		out, _ = jsontext.AppendQuote(b, strings.ToValidUTF8(s, "\uFFFD")) // Only invalid UTF-8 causes an error.
	}
	return out
}
