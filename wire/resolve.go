package wire

import (
	"errors"
	"time"
)

// This file defines the messages of service discovery. A service's backends come from its source:
// DNS, a fixed list, or leases. The API calls the result of resolving a service its answer.

// Source is the request body of resolve.define. It specifies where a service's backends come from.
// Set exactly one field.
type Source struct {
	DNS    *DNSSource        `json:"dns,omitzero"`
	Static map[string]string `json:"static,omitzero"` // a fixed list: "host:port" by backend name
	Leases *struct{}         `json:"leases,omitzero"` // if not nil, backends register themselves
}

// DNSSource finds backends by querying an SRV record, and then the AAAA and A records of its
// targets.
type DNSSource struct {
	Name    string   `json:"name"`              // of the SRV record, such as "_mgs._tcp.rack.internal"
	Servers []string `json:"servers,omitempty"` // such as "[::1]:53"; by default from /etc/resolv.conf
}

// Kinds of [Source], as returned by [Source.Kind] and in [Answer.Source].
const (
	SourceDNS    = "dns"
	SourceStatic = "static"
	SourceLeases = "leases"
)

// Kind returns [SourceDNS], [SourceStatic] or [SourceLeases], depending on which field is set. It
// returns "" if s is nil or empty.
func (s *Source) Kind() string {
	switch {
	case s == nil:
	case s.DNS != nil:
		return SourceDNS
	case s.Static != nil:
		return SourceStatic
	case s.Leases != nil:
		return SourceLeases
	}
	return ""
}

// ServiceDefined is the reply to resolve.define.
type ServiceDefined struct {
	Service  string `json:"service"`
	Revision uint64 `json:"revision"` // of the service's key in [BucketServices]
}

// ServiceRemoved is the reply to resolve.remove.
type ServiceRemoved struct {
	Service string `json:"service"`
}

// Lookup is the request body of resolve.lookup, which returns a service's backends.
type Lookup struct {
	// MaxAge, if set, is a Go duration. If the answer is older than MaxAge, the lookup fails with
	// [TooStale].
	MaxAge string `json:"max_age,omitempty"`
}

// Backend is one address of a service.
type Backend struct {
	Name     string `json:"name"`
	Address  string `json:"address"`  // "host:port", with an IPv6 address in brackets
	Priority uint16 `json:"priority"` // from the SRV record; 0 for other sources
	Weight   uint16 `json:"weight"`   // from the SRV record; 0 for other sources
	// ExpiresAt is when the backend's lease or DNS record expires unless it is renewed first. It is
	// nil for a backend that does not expire.
	ExpiresAt *time.Time `json:"expires_at,omitempty"`
}

// Values of [Answer.Status].
const (
	StatusFresh = "fresh" // the list of backends is current, even if it is empty
	StatusStale = "stale" // the list is the last known one, and may be out of date
)

// Answer is the reply to resolve.lookup: a service's backends, and how current the list is.
type Answer struct {
	Service string `json:"service"`
	Status  string `json:"status"` // [StatusFresh] or [StatusStale]
	// Complete is false if some backends could not be resolved. They keep their previous address, if
	// they had one.
	Complete   bool      `json:"complete"`
	Backends   []Backend `json:"backends"`
	Source     string    `json:"source"`      // see [Source.Kind]
	Revision   uint64    `json:"revision"`    // of the service's key in [BucketServices]; 0 if absent
	ObservedAt time.Time `json:"observed_at"` // when the source last confirmed this answer
	AgeMS      int64     `json:"age_ms"`      // milliseconds since ObservedAt
	Reason     string    `json:"reason"`      // why the answer is stale or incomplete
}

// LeaseTTL is how long a lease lasts without renewal, as a Go duration from "1s" to "1h".
type LeaseTTL string

// JSONKind describes the expected JSON value, for error messages of the form "… must be a Go
// duration".
func (LeaseTTL) JSONKind() string { return "a Go duration in quotes, from 1s to 1h, as in \"30s\"" }

// Register is the request body of resolve.register, which adds a backend to a service under a
// lease. Renew the lease with [Heartbeat] before its TTL passes.
type Register struct {
	Address string   `json:"address"`       // "host:port"
	TTL     LeaseTTL `json:"ttl,omitempty"` // default "30s"
	// Lease is the token of the caller's current lease, to change that lease's address or TTL. If
	// it is empty, the caller gets a new lease, which replaces any other process's registration
	// under the same backend name.
	Lease string `json:"lease,omitempty"`
	// Claim, if set, is [ClaimTakeOver] or [ClaimIfFree]. Lease is then a token that the caller
	// chooses, of 1 to 64 letters, digits, "-" or "_", and need not be the current one.
	Claim string `json:"claim,omitempty"`
}

// Values of [Register.Claim]. They decide what happens if the backend's name is already registered
// under a different token.
const (
	ClaimTakeOver = "take_over" // the existing registration is replaced
	ClaimIfFree   = "if_free"   // the request fails with [LeaseExpired]
)

// Announce is the request body of resolve.announce. A hive sends it to create, renew or end the
// lease of one of its agents. It needs no lease token, and never replaces another process's
// registration under the same backend name.
type Announce struct {
	Address string   `json:"address,omitempty"` // "host:port"
	TTL     LeaseTTL `json:"ttl,omitempty"`     // default "30s"
	End     bool     `json:"end,omitzero"`      // end the lease; leave the other fields empty
}

// Announced is the reply to resolve.announce.
type Announced struct {
	Service   string    `json:"service"`
	Backend   string    `json:"backend"`             // the backend's name: "<hive>-<agent>"
	ExpiresAt time.Time `json:"expires_at,omitzero"` // of the lease; zero if it has ended
}

// AnnounceSubject returns the subject of an [Announce] request.
func AnnounceSubject(hive, service, agent string) string {
	return Subject(Resolve, "announce", hive, service, agent)
}

// Heartbeat is the request body of resolve.heartbeat, which renews a lease, and of
// resolve.deregister, which ends it.
type Heartbeat struct {
	Lease string `json:"lease"` // the token from [Lease.Lease]
}

// Lease is the reply to resolve.register and resolve.heartbeat.
type Lease struct {
	Lease     string    `json:"lease"` // the token that proves ownership of the registration
	TTL       string    `json:"ttl"`   // a Go duration
	ExpiresAt time.Time `json:"expires_at"`
	Revision  uint64    `json:"revision"` // of the backend's key in [BucketBackends]
}

// Deregistered is the reply to resolve.deregister.
type Deregistered struct {
	Service string `json:"service"`
	Backend string `json:"backend"`
}

// Services is the reply to resolve.services: one page of services.
type Services struct {
	Services []ServiceLine `json:"services"`
	Next     string        `json:"next"` // [Page.After] for the next page; "" on the last page
}

// StatusUnresolved is the status, in a [ServiceLine] or [Copy], of a service whose source has not
// produced an answer yet.
const StatusUnresolved = "unresolved"

// ServiceLine is one entry of [Services].
type ServiceLine struct {
	Service  string `json:"service"`
	Source   string `json:"source"`               // see [Source.Kind]
	Status   string `json:"status"`               // [StatusFresh], [StatusStale] or [StatusUnresolved]
	Backends int    `json:"backends"`             // number of backends
	Error    Code   `json:"error_code,omitempty"` // [CorruptRecord] if the service's stored data is unreadable
}

// Timing of the answers in [BucketResolved]; see [Copy].
const (
	// CopyTTL is how long a stored answer lasts before its key expires.
	CopyTTL = 12 * time.Second
	// CopyRefresh is the interval at which the resolver rewrites each answer.
	CopyRefresh = 3 * time.Second
	// FreshFor is a grace period: an answer from DNS still counts as fresh for this long after its
	// TTL, because the next query may be in flight.
	FreshFor = 1500 * time.Millisecond
)

// Copy is the value of a service's key in [BucketResolved]. The resolver publishes each answer there
// so that clients can watch it. A Copy is a snapshot of an [Answer] at the time of the write, plus
// the fields that a reader needs to decide later whether it is still fresh. B is [Backend] or a type
// that embeds it.
type Copy[B any] struct {
	Service    string    `json:"service"`
	Status     string    `json:"status"` // [StatusFresh], [StatusStale] or [StatusUnresolved]
	Complete   bool      `json:"complete"`
	Backends   []B       `json:"backends"`
	Source     string    `json:"source"`
	ObservedAt time.Time `json:"observed_at"`
	AgeMS      int64     `json:"age_ms"` // at the time of the write
	Reason     string    `json:"reason"`
	TTL        string    `json:"ttl"` // how long after ObservedAt the answer is fresh, as a Go duration; "" for no limit
	Of         string    `json:"of"`  // hash of the [Source] that produced the answer
}

// Lasts returns c.TTL as a duration, or 0 if the answer does not expire. It returns an error if c
// has an unknown status or a malformed TTL.
func (c *Copy[B]) Lasts() (ttl time.Duration, err error) {
	switch c.Status {
	case StatusFresh, StatusStale, StatusUnresolved:
	default:
		return 0, errors.New("the status must be fresh, stale or unresolved")
	}
	if c.TTL != "" {
		ttl, err = time.ParseDuration(c.TTL)
	}
	return ttl, err
}
