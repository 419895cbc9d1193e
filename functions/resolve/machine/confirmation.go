package machine

import (
	"fmt"
	"time"

	"github.com/go-json-experiment/json"

	"muster/wire"
)

// A confirmation stores when DNS last returned the answer that is saved in a service's durable
// record, so that lookups can report the age of that answer after all replicas have been down. The
// other stored data cannot provide this time: the record is written only when the answer changes,
// and the copy of the answer that is published for clients ([Published]) expires seconds after the
// last replica stops. A confirmation is a separate, long-lived key in the KV bucket of published
// answers.
const (
	// confirmInterval is the minimum time between two confirmation writes for a service (3 s). A
	// confirmation can therefore miss the latest DNS replies, so that the answer appears older than
	// it is, but never younger.
	confirmInterval = wire.CopyRefresh
	// ConfirmationTTL is the TTL of a confirmation key (30 days).
	ConfirmationTTL = leaseRetention
)

// Confirmed is the stored form of a confirmation.
type Confirmed struct {
	Of    string `json:"of"`     // ID of the source (DNS name and servers) that returned the answer
	AgeMS int64  `json:"age_ms"` // age of the answer when the confirmation was written

	observed time.Time // when DNS returned the answer, on this process's clock
}

// DecodeConfirmed decodes a confirmation. stored is the time at which it was written.
func DecodeConfirmed(value []byte, stored time.Time) (*Confirmed, error) {
	c := &Confirmed{}
	if err := json.Unmarshal(value, c); err != nil {
		return nil, fmt.Errorf("decode answer confirmation: %w", err)
	}
	c.observed = stored.Add(-time.Duration(max(c.AgeMS, 0)) * time.Millisecond)
	return c, nil
}

// lastObserved returns when DNS last returned the answer in a service's record. first is the time
// in the record, at which DNS first returned that answer. The result is first if c is nil, belongs
// to another source or is older than first.
func (c *Confirmed) lastObserved(sourceID string, first time.Time) time.Time {
	if c == nil || c.Of != sourceID || c.observed.Before(first) {
		return first
	}
	return c.observed
}

// confirmThrottle limits how often confirmations are written for one service.
type confirmThrottle struct {
	confirmed   time.Time // when DNS returned the answer, according to the last stored confirmation
	lastAttempt time.Time // when a confirmation write was last attempted
}

// allow reports whether to write a confirmation for an answer that DNS returned at time observed.
// If so, it records the attempt.
func (c *confirmThrottle) allow(observed, now time.Time) bool {
	if !observed.After(c.confirmed) || now.Sub(c.lastAttempt) < confirmInterval {
		return false
	}
	c.lastAttempt = now
	return true
}
