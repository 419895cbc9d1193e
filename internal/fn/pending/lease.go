package pending

import (
	"time"

	"muster/internal/custom"
)

// This file decides which replica holds the lease. That should be the preferred writer, which has the records
// in its cache. But that replica may be of a release without pending keys.

const (
	// RenewEvery is the time between two writes of the lease.
	RenewEvery = 1500 * time.Millisecond
	// TrustFor is how long after it has sent such a write a holder may begin attempts. The rest of the lease
	// allows for an error in the other replicas' estimates of the server's clock.
	TrustFor = custom.LeaseTime - 500*time.Millisecond

	// patience is how long a replica waits for the preferred writer, and how long it may be without that role
	// before it hands the lease over.
	patience = 2 * time.Second
	// standInFor is how long a replica that was never preferred holds the lease before it offers it again.
	standInFor = 30 * time.Second
)

// Candidate is one replica's state in the choice of a holder. All times are by the server's clock.
type Candidate struct {
	ID string

	freeSince time.Time // when it first saw work without a holder
	keepUntil time.Time
}

// SawNoWork records that there are no pending keys.
func (c *Candidate) SawNoWork() { c.freeSince = time.Time{} }

// ShouldTake reports whether to replace a lease that was stored at the given time, while there are pending
// keys. lease is the zero value if there is none.
func (c *Candidate) ShouldTake(lease custom.Lease, stored time.Time, isPreferred bool, now time.Time) bool {
	if lease.Holder != "" && lease.Holder != c.ID && now.Sub(stored) < custom.LeaseTime {
		c.freeSince = time.Time{}
		return false
	}

	if c.freeSince.IsZero() {
		c.freeSince = now
	}
	if !isPreferred && now.Sub(c.freeSince) < patience {
		return false
	}
	c.freeSince, c.keepUntil = time.Time{}, now.Add(standInFor)
	return true
}

// ShouldKeep reports whether the holder should keep the lease.
func (c *Candidate) ShouldKeep(isPreferred bool, now time.Time) bool {
	if isPreferred {
		c.keepUntil = now.Add(patience)
	}
	return now.Before(c.keepUntil)
}
