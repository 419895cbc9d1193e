package server

import (
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// leaderLease is how long a JetStream stream leader is certain to be the only leader after its last
// contact with a majority. Followers start an election after at least 4 s of silence; one second of
// that is reserved for messages in transit.
//
// Readers must check the lease with [SoleUntil], because a partitioned leader keeps replying as the
// leader, with stale data, for up to 20 s. The check has one gap: when the partition heals, the old
// leader regains contact, which renews its lease, just before it learns of the new leader. A read
// at that moment can still be stale.
const leaderLease = 3 * time.Second

// SoleUntil returns the time until which the server that reported c is certain to be the stream's
// only leader. It returns the zero time, meaning no limit, if the stream is not replicated.
// requested is when the stream info was requested; the followers' idle times are conservatively
// counted back from then.
func SoleUntil(c *jetstream.ClusterInfo, requested time.Time) time.Time {
	if c == nil || len(c.Replicas) == 0 {
		return time.Time{}
	}
	var idle []time.Duration
	for _, r := range c.Replicas {
		if r.Active > 0 { // 0 means that the leader has had no contact with this follower
			idle = append(idle, r.Active)
		}
	}
	slices.Sort(idle)
	needed := (len(c.Replicas) + 1) / 2 // followers that form a majority together with the leader
	if len(idle) < needed {
		return requested // no majority, so the lease has already ended
	}
	return requested.Add(leaderLease - idle[needed-1])
}
