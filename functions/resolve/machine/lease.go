package machine

import (
	"fmt"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// Bounds of a lease's ttl. Below 1 s NATS keeps no key's time.
const (
	minTTL     = time.Second
	MaxTTL     = time.Hour
	defaultTTL = 30 * time.Second
)

// Lease is what is stored of a backend that has registered. It is ended when its ttl is over, unless it is written again.
type Lease struct {
	Address   string         `json:"address"`
	Lease     string         `json:"lease"` // the token that proves who registered
	TTL       string         `json:"ttl"`
	ExpiresAt time.Time      `json:"expires_at"`     // for readers; what counts is when it was stored
	Ended     bool           `json:"ended,omitzero"` // by its holder; it goes at once
	Under     uint64         `json:"under,omitzero"` // revision of the service's record when its holder last registered
	Rest      jsontext.Value `json:",embed"`         // members that we do not know

	ttl time.Duration
}

// leaseKept is how much longer than its ttl a lease is stored: replicas end those that are over. Time in which none could is none of
// the lease's, so that what it was is known after any outage.
const leaseKept = 30 * 24 * time.Hour

// EndedTTL is how long a lease that was ended is stored: NATS keeps no key for less.
const EndedTTL = time.Second

// Kept is for how long it is stored.
func (l *Lease) Kept() time.Duration {
	if l.Ended {
		return EndedTTL
	}
	return l.ttl + leaseKept
}

// DecodeLease reads a lease, and refuses one that none of ours would have stored.
func DecodeLease(value []byte) (*Lease, error) {
	l := &Lease{}
	if err := json.Unmarshal(value, l); err != nil {
		return nil, fmt.Errorf("decode lease: %w", err)
	}
	ttl, err := time.ParseDuration(l.TTL)
	if err != nil || ttl < minTTL || ttl > MaxTTL {
		return nil, fmt.Errorf("decode lease: its ttl is not %v to %v", minTTL, MaxTTL)
	}
	if err := CheckAddress("address", l.Address); err != nil {
		return nil, fmt.Errorf("decode lease: %w", err)
	}
	l.ttl = ttl
	return l, nil
}

// SameLease tells whether two stored values are of one lease.
func SameLease(a, b []byte) bool {
	one, errOne := DecodeLease(a)
	other, errOther := DecodeLease(b)
	return errOne == nil && errOther == nil && one.Lease == other.Lease
}

// RegisteredAfter tells whether the holder of a stored lease has registered since a revision of the service's record. A heartbeat
// is no registration.
func RegisteredAfter(value []byte, revision uint64) bool {
	l, err := DecodeLease(value)
	return err == nil && l.Under > revision
}

// live tells whether there is a lease that was not ended.
func (l *Lease) live() bool { return l.Lease != "" && !l.Ended }

// HeldByOther tells whether there is a lease with another token.
func (l *Lease) HeldByOther(token string) bool { return l.live() && l.Lease != token }

// ErrExpired is the answer to whoever comes with a lease that is not the current one. One who registers again where another holds the
// name takes it from him, who does the same: each is to know.
func (l *Lease) ErrExpired(service, backend string, over bool) error {
	taken := l.live() && !over
	e := wire.Errorf(wire.LeaseExpired, "the lease of backend %s of %s has expired or was removed: register again", backend, service)
	if taken {
		e = wire.Errorf(wire.LeaseExpired, "another one has registered as backend %s of %s since. If both run, stop one or give it another name: "+
			"registering again takes the name back, and the other does the same", backend, service)
	}
	return e.With("taken", taken)
}

// Register makes or goes on with a lease. token is the one the caller holds, "" for none; fresh the one it gets then.
func (l *Lease) Register(token, fresh, address string, ttl time.Duration, now time.Time) bool {
	if token != "" && (token != l.Lease || !l.live()) {
		return false
	}
	if token == "" {
		token = fresh
	}
	*l = Lease{Address: address, Lease: token, TTL: ttl.String(), ttl: ttl, ExpiresAt: now.Add(ttl).UTC(), Rest: l.Rest}
	return true
}

// Renew starts the lease's time anew.
func (l *Lease) Renew(token string, now time.Time) bool {
	if token != l.Lease || !l.live() {
		return false
	}
	l.ExpiresAt = now.Add(l.ttl).UTC()
	return true
}

// End ends the lease.
func (l *Lease) End(token string) bool {
	if token != l.Lease || !l.live() {
		return false
	}
	l.Ended = true
	return true
}

// TTLOf reads the ttl of a register.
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
