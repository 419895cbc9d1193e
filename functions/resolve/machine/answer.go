package machine

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// Item is one key of a bucket, as a replica sees it.
type Item[T any] struct {
	Key      string
	Value    T
	Err      error // Value could not be read
	Revision uint64
	Stored   time.Time // by this process's clock
	Gone     bool      // the key is there no more; Value is what it was
}

// Seen is all that a replica knows of a service.
type Seen struct {
	Service string
	Record  *Item[*Record] // nil: there is none
	Copied  *Item[*Copied] // its expiring copy, perhaps gone; nil: never seen
	Leases  []Item[*Lease] // of its backends, in the order of their names

	Confirmed *Confirmed // its recorded answer, last; nil: not known, or told by the copy
}

// Doubt is why what is known may not be so any more, and since when.
type Doubt struct {
	Why   error // nil: there is none
	Since time.Time
	Never bool // nothing was ever seen
}

// kind is the kind of the service's source.
func (s Seen) kind() string {
	if s.Record == nil || s.Record.Err != nil {
		return KindOf(nil, len(s.Leases) > 0)
	}
	return KindOf(s.Record.Value, len(s.Leases) > 0)
}

// KindOf is the kind of a service's source, as its record says; nil when there is none to be read. What registers without having been
// defined is of leases.
func KindOf(r *Record, leased bool) string {
	if r != nil {
		if k := r.Source.Kind(); k != "" {
			return k
		}
	}
	if leased {
		return wire.SourceLeases
	}
	return ""
}

// Judge makes the answer from what is known at a time. An error is a [*wire.Error]: ServiceNotFound, NotResolvedYet, or
// CorruptRecord.
//
//	source   fresh while                                   backends when it is stale
//	static   the record is seen                            those of the record
//	leases   the leases are seen, and each was renewed     those that were live when they were last seen, and those that
//	         or ended                                      could not be renewed; NotResolvedYet if they never were seen
//	dns      its last good answer is not older than its    those of the last good answer
//	         TTL, and it did not fail since
func Judge(s Seen, d Doubt, now time.Time) (Answer, error) {
	if s.Record != nil && s.Record.Err != nil {
		return Answer{}, wire.Errorf(wire.CorruptRecord, "the record of service %s cannot be read", s.Service).Because(s.Record.Err).
			With("bucket", wire.BucketServices).With("key", s.Service).With("revision", s.Record.Revision)
	}
	a := Answer{service: s.Service, source: s.kind(), complete: true, Status: wire.StatusFresh, observed: now}
	if s.Record != nil {
		a.revision = s.Record.Revision
	}
	if d.Why != nil {
		a.stale(d.Why.Error())
		a.observed = d.Since
	}
	switch a.source {
	case wire.SourceStatic:
		a.Backends = static(s.Record.Value.Source.Static)
	case wire.SourceLeases:
		if d.Never {
			return Answer{}, notYet(s.Service, d.Why.Error())
		}
		at := now
		if d.Why != nil { // nobody's heartbeat is seen, so nobody's absence is
			at = d.Since
		}
		a.live(s.Leases, at, now)
		if err := s.unreadable(); err != nil && len(a.Backends) == 0 {
			return Answer{}, err // it may be a backend
		}
	case wire.SourceDNS:
		if err := a.resolved(s, d, now); err != nil {
			return Answer{}, err
		}
	default:
		return Answer{}, wire.Errorf(wire.ServiceNotFound, "service %s is not defined and nobody has registered for it", s.Service)
	}
	a.age = max(now.Sub(a.observed), 0)
	return a, nil
}

// unreadable is the error of the first lease that cannot be read.
func (s Seen) unreadable() error {
	for _, l := range s.Leases {
		if l.Err != nil {
			return wire.Errorf(wire.CorruptRecord, "the lease %s cannot be read", l.Key).Because(l.Err).
				With("bucket", wire.BucketBackends).With("key", l.Key).With("revision", l.Revision)
		}
	}
	return nil
}

func (a *Answer) stale(reason string) {
	a.Status = wire.StatusStale
	a.because(reason)
}

func (a *Answer) because(reason string) {
	if a.reason != "" {
		a.reason += "; "
	}
	a.reason += reason
}

// live takes the leases that hold at a time. One whose time is over holds until somebody has ended it: its holder may have had no way
// to renew it.
func (a *Answer) live(leases []Item[*Lease], at, now time.Time) {
	for _, l := range leases {
		name := l.Key[strings.IndexByte(l.Key, '.')+1:]
		switch {
		case l.Gone:
		case l.Err != nil:
			a.complete = false
			a.because("the lease of backend " + name + " cannot be read")
		case l.Value.live():
			if end := l.Stored.Add(l.Value.ttl); !at.Before(end) {
				a.unrenewed(end)
			}
			expires := expiresAt(l, now)
			a.Backends = append(a.Backends, Backend{Backend: wire.Backend{Name: name, Address: l.Value.Address, ExpiresAt: &expires}})
		}
	}
}

// unrenewed makes an answer doubtful since a lease in it was to end.
func (a *Answer) unrenewed(end time.Time) {
	if a.overdue.IsZero() {
		a.stale("a backend has not renewed its lease, and perhaps could not")
	}
	if a.overdue.IsZero() || end.Before(a.overdue) {
		a.overdue = end
	}
	if end.Before(a.observed) {
		a.observed = end
	}
}

// expiresAt is when a lease ends: what its holder was told, so that all replicas say the same, unless the clocks of who took
// it and ours differ; then what it is by ours.
func expiresAt(l Item[*Lease], now time.Time) time.Time {
	own := now.Add(l.Stored.Add(l.Value.ttl).Sub(now)).UTC()
	if own.Sub(l.Value.ExpiresAt).Abs() < clocksAgree {
		return l.Value.ExpiresAt
	}
	return own
}

const clocksAgree = time.Second

// resolved takes the last answer of DNS.
func (a *Answer) resolved(s Seen, d Doubt, now time.Time) error {
	c := s.Copied
	if c == nil || c.Err != nil || c.Value.Of != s.Record.Value.of {
		return a.remembered(s, d, now)
	}
	v := c.Value
	if v.Status == wire.StatusUnresolved {
		if c.Gone {
			return a.remembered(s, d, now)
		}
		return notYet(s.Service, v.Reason)
	}
	a.observed = c.Stored.Add(-time.Duration(v.AgeMS) * time.Millisecond)
	a.Backends, a.complete = v.Backends, v.Complete
	if v.Reason != "" {
		a.because(v.Reason)
	}
	switch {
	case c.Gone:
		a.stale(errNobody.Error())
	case v.Status != wire.StatusFresh:
		a.Status = wire.StatusStale
	case now.Sub(a.observed) > v.ttl+wire.FreshFor:
		a.stale("no newer answer came")
	}
	return nil
}

// remembered takes the answer that is stored with the service, while nobody resolves it.
func (a *Answer) remembered(s Seen, d Doubt, now time.Time) error {
	r := s.Record.Value
	why := errNobody
	if d.Why != nil {
		why = d.Why
	}
	if r.Answer == nil && d.Why == nil && s.Copied == nil && now.Sub(s.Record.Stored) < firstAnswer {
		return notYet(s.Service, "the first answer is awaited")
	}
	if r.Answer == nil {
		return notYet(s.Service, why.Error())
	}
	a.Backends, a.complete = r.Answer.Backends, r.Answer.Complete
	a.observed = s.Confirmed.last(r.of, r.Answer.ObservedAt)
	if d.Why == nil {
		a.stale(errNobody.Error())
	}
	return nil
}

var errNobody = errors.New("nobody is resolving")

// firstAnswer is how long a service that was just defined may wait for whoever resolves to hear of it.
const firstAnswer = 3 * time.Second

func notYet(service, why string) error {
	return wire.Errorf(wire.NotResolvedYet, "service %s was not resolved yet: %s", service, why)
}

// Within refuses an answer that is older than its reader can use.
func (a Answer) Within(maxAge time.Duration) error {
	if a.age <= maxAge {
		return nil
	}
	return wire.Errorf(wire.TooStale, "the last answer for service %s is %v old", a.service, a.age.Round(time.Millisecond)).
		With("age_ms", a.age.Milliseconds()).With("max_age", maxAge.String()).With("reason", a.reason)
}

// Answer is the reply of lookup; on the wire a [wire.Answer].
type Answer struct {
	service, source, Status, reason string
	complete                        bool
	Backends                        []Backend
	revision                        uint64
	observed                        time.Time
	overdue                         time.Time // when the first lease in it was to end that nobody has renewed or ended; zero: none
	age                             time.Duration
}

// Complete tells whether all backends are in it as they are now, as far as it is fresh.
func (a Answer) Complete() bool { return a.complete }

// Reason is why it is stale or not complete.
func (a Answer) Reason() string { return a.reason }

// AppendJSON appends it as it goes over the wire.
func (a Answer) AppendJSON(b []byte) []byte {
	b = slices.Grow(b, 256+160*len(a.Backends))
	b = append(b, `{"service":"`...)
	b = append(b, a.service...) // a name, as all that stands here between quotes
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
	b = quoted(b, a.reason)
	return append(b, '}')
}

func appendBackend(b []byte, k *Backend) []byte {
	b = append(b, `{"name":`...)
	b = quoted(b, k.Name)
	b = append(b, `,"address":`...)
	b = quoted(b, k.Address)
	b = append(b, `,"priority":`...)
	b = strconv.AppendUint(b, uint64(k.Priority), 10)
	b = append(b, `,"weight":`...)
	b = strconv.AppendUint(b, uint64(k.Weight), 10)
	if k.ExpiresAt != nil {
		b = append(b, `,"expires_at":"`...)
		b = k.ExpiresAt.UTC().AppendFormat(b, time.RFC3339Nano)
		b = append(b, '"')
	}
	return append(b, '}')
}

// quoted appends a JSON string; what was stored by hand may not be valid UTF-8.
func quoted(b []byte, s string) []byte {
	out, err := jsontext.AppendQuote(b, s)
	if err != nil {
		out, err = jsontext.AppendQuote(b, strings.ToValidUTF8(s, "\uFFFD"))
		if err != nil {
			panic(fmt.Sprintf("quote: %v", err))
		}
	}
	return out
}
