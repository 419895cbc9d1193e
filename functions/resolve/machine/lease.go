package machine

import (
	"fmt"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// Bounds and default of a lease's TTL. NATS does not support key TTLs below one second.
const (
	minTTL     = time.Second
	MaxTTL     = time.Hour
	defaultTTL = 30 * time.Second
)

// Lease is the stored registration of one backend of a service, a key in a NATS bucket. Unless the
// backend renews the lease within its TTL, a replica marks the lease as ended. The zero value means
// "not registered".
type Lease struct {
	Address   string         `json:"address"`
	Lease     string         `json:"lease"`          // the token that identifies the lease holder
	TTL       string         `json:"ttl"`            // a Go duration
	ExpiresAt time.Time      `json:"expires_at"`     // only shown to clients; replicas count the TTL from the time of the write
	Ended     bool           `json:"ended,omitzero"` // deregistered or expired; the key is removed after EndedTTL
	Under     uint64         `json:"under,omitzero"` // revision of the service's record at the holder's last registration
	Held      bool           `json:"held,omitzero"`  // granted only because the agent is held after a restore, so each renewal is authorized again
	Rest      jsontext.Value `json:",embed"`         // unknown JSON fields, preserved when rewriting

	ttl time.Duration // TTL, parsed
}

// leaseRetention is how long NATS retains a lease's key beyond the lease's TTL. Replicas end
// expired leases themselves, and time during a NATS outage does not count towards expiry, so the
// key must outlast any outage.
const leaseRetention = 30 * 24 * time.Hour

// EndedTTL is the key TTL of an ended lease. It is the shortest TTL that NATS supports.
const EndedTTL = time.Second

// KeyTTL returns the TTL with which the lease's key is written.
func (l *Lease) KeyTTL() time.Duration {
	if l.Ended {
		return EndedTTL
	}
	return l.ttl + leaseRetention
}

// DecodeLease decodes a stored lease. It rejects a lease whose TTL or address is invalid.
func DecodeLease(value []byte) (*Lease, error) {
	l := &Lease{}
	if err := json.Unmarshal(value, l); err != nil {
		return nil, fmt.Errorf("decode lease: %w", err)
	}
	ttl, err := time.ParseDuration(l.TTL)
	if err != nil || ttl < minTTL || ttl > MaxTTL {
		return nil, fmt.Errorf("decode lease: ttl must be a duration from %v to %v", minTTL, MaxTTL)
	}
	if err := CheckAddress("address", l.Address); err != nil {
		return nil, fmt.Errorf("decode lease: %w", err)
	}
	l.ttl = ttl
	return l, nil
}

// SameLease reports whether a and b are valid encoded leases with the same token.
func SameLease(a, b []byte) bool {
	leaseA, errA := DecodeLease(a)
	leaseB, errB := DecodeLease(b)
	return errA == nil && errB == nil && leaseA.Lease == leaseB.Lease
}

// RegisteredAfter reports whether the holder of an encoded lease registered after the given
// revision of the service's record. Removing a service uses this to keep the leases that were
// registered after the removal. Renewals do not count as registrations.
func RegisteredAfter(value []byte, revision uint64) bool {
	l, err := DecodeLease(value)
	return err == nil && l.Under > revision
}

// isLive reports whether the lease exists and was not marked as ended. It ignores the TTL.
func (l *Lease) isLive() bool { return l.Lease != "" && !l.Ended }

// HeldByOther reports whether the lease is live and has a token other than the given one.
func (l *Lease) HeldByOther(token string) bool { return l.isLive() && l.Lease != token }

// ErrExpired returns the LeaseExpired error for a caller whose token is no longer valid. expired is
// true if the stored lease has expired but is not marked as ended yet. If another process holds the
// backend name, the error says so and does not advise registering again, because two processes that
// keep registering the same name would replace each other forever.
func (l *Lease) ErrExpired(service, backend string, expired bool) error {
	taken := l.isLive() && !expired
	e := wire.Errorf(wire.LeaseExpired, "the lease of backend %s of %s has expired or was removed: register again", backend, service)
	if taken {
		e = wire.Errorf(wire.LeaseExpired, "another process has registered as backend %s of %s. If both are running, stop or rename one: "+
			"otherwise each registration replaces the other", backend, service)
	}
	return e.With("taken", taken)
}

// Register creates or updates the lease. If token is empty, it replaces any existing lease with a
// new one whose token is newToken. Otherwise token must match the live lease; if it does not,
// Register changes nothing and returns false.
func (l *Lease) Register(token, newToken, address string, ttl time.Duration, now time.Time) bool {
	if token != "" && (token != l.Lease || !l.isLive()) {
		return false
	}
	if token == "" {
		token = newToken
	}
	*l = Lease{Address: address, Lease: token, TTL: ttl.String(), ttl: ttl, ExpiresAt: now.Add(ttl).UTC(), Rest: l.Rest}
	return true
}

// Renew restarts the lease's TTL. It returns false if token does not match a live lease.
func (l *Lease) Renew(token string, now time.Time) bool {
	if token != l.Lease || !l.isLive() {
		return false
	}
	l.ExpiresAt = now.Add(l.ttl).UTC()
	return true
}

// End marks the lease as ended. It returns false if token does not match a live lease.
func (l *Lease) End(token string) bool {
	if token != l.Lease || !l.isLive() {
		return false
	}
	l.Ended = true
	return true
}

// TTLOf parses and validates the ttl field of a request. An empty field selects the default.
func TTLOf(s wire.LeaseTTL) (time.Duration, error) {
	if s == "" {
		return defaultTTL, nil
	}
	d, err := time.ParseDuration(string(s))
	if err != nil || d < minTTL || d > MaxTTL {
		return 0, wire.Invalid("ttl", "ttl must be %s", s.JSONKind())
	}
	return d, nil
}
