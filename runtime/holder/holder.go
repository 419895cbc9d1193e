package holder

import (
	"maps"
	"time"

	"muster/internal/steer"
)

// This file elects the holder, which makes many extra subscriptions ("shares") to the NATS queue
// group of each op. NATS picks a subscription at random, so the holder receives nearly all writes
// and replicas rarely conflict over a KV key. Replicas exchange heartbeats. If there is no holder,
// the live replica with the lowest id takes over. Among the replicas of a hosted function, the one in the
// node that leads its bucket takes over even from a live holder.

// Heartbeat intervals and timeouts. All times in this package come from a clock that pauses while
// the process is stalled, so that a replica does not mistake its own stall for the silence of its
// peers.
const (
	holderInterval   = 250 * time.Millisecond // between heartbeats of the holder
	peerInterval     = 2 * time.Second        // between heartbeats of other replicas
	holderTimeout    = time.Second            // silence after which the holder is considered lost
	peerTimeout      = 5 * time.Second        // silence after which a replica other than the holder is forgotten
	overloadCooldown = 10 * time.Second       // how long an overloaded holder drops its extra subscriptions

	// orphanTimeout is how long the subscriptions of a lost holder may remain at the NATS server. The
	// server pings a silent client twice, two minutes apart, before it disconnects the client.
	orphanTimeout = 6 * time.Minute
)

// Numbers of extra subscriptions that the holder makes per operation.
//
// Extra subscriptions have a cost: whenever one is added or removed, the NATS server copies the
// subscriber list of every matching subject in its cache. With 300, requests pause for 0.1 s when
// the holder stops. With 1,000, they pause twice as long and are also slower in normal operation.
// On the other hand, a write costs ten times as much on another replica as on the holder. More
// replicas draw more writes away from the holder, so a large group uses more subscriptions.
//
// A holder that disappears without notice may leave its subscriptions at the server, and requests
// routed to them are lost. To draw most requests away from them, its successor makes three times as
// many, up to maxShares.
const (
	baseShares       = 300
	largeGroup       = 4 // number of replicas from which largeGroupShares applies
	largeGroupShares = 2 * baseShares
	takeoverShares   = 3 * baseShares

	// maxShares keeps the total over all operations below the 10,000 subscriptions per connection
	// that the server configuration in deploy/nats allows.
	maxShares = 8 * baseShares
)

// Heartbeat is the heartbeat that replicas broadcast to each other.
type Heartbeat struct {
	ID     string `json:"id"`              // the sender
	Holds  bool   `json:"holds,omitzero"`  // the sender is the holder
	Shares int    `json:"shares,omitzero"` // the sender's number of extra subscriptions per operation
	Bye    bool   `json:"bye,omitzero"`    // the sender is shutting down
	Leads  bool   `json:"leads,omitzero"`  // the sender's node leads the function's bucket
}

// outranks reports whether s remains the holder when both s and other claim the role.
func (s Heartbeat) outranks(other Heartbeat) bool {
	if s.Shares != other.Shares {
		return s.Shares > other.Shares
	}
	return s.ID < other.ID
}

// Replica is the election state of one replica. It is an immutable value that does no I/O: methods
// return the updated state. Pass incoming heartbeats to [Replica.Receive], and call [Replica.Tick] to
// find out what to do next.
type Replica struct {
	id            string
	peers         map[string]peer // live replicas other than this one, by id
	holds         bool            // this replica is the holder
	holderSeen    time.Duration   // when a holder's heartbeat was last received
	lostHolders   map[string]peer // holders that went silent and may still have subscriptions
	busyUntil     time.Duration   // no extra subscriptions until this time
	nextHeartbeat time.Duration   // when to send the next heartbeat
	placement     steer.Placement
}

// peer is the latest heartbeat of another replica and the time it was received.
type peer struct {
	Heartbeat
	seen time.Duration
}

// New returns the initial state of a replica. id must be unique.
func New(id string, now time.Duration) Replica {
	return Replica{id: id, holderSeen: now, nextHeartbeat: now}
}

// Receive records a heartbeat that was received at now.
func (r Replica) Receive(s Heartbeat, now time.Duration) Replica {
	last, known := r.peers[s.ID]
	if s.ID == r.id || s.ID == "" {
		return r
	}
	// A lost holder that is alive and no longer claims the role removes its extra subscriptions.
	if _, lost := r.lostHolders[s.ID]; lost && !s.Holds {
		r.lostHolders = withoutPeer(r.lostHolders, s.ID)
	}
	if s.Bye {
		r.peers = withoutPeer(r.peers, s.ID)
		if last.Holds { // let a successor take over without waiting for the timeout
			r.holderSeen = now - holderTimeout
		}
		return r
	}
	r.peers = withPeer(r.peers, peer{s, now})
	if s.Holds {
		r.holderSeen = now
	}
	if !known { // announce this replica to the new peer right away
		r.nextHeartbeat = now
	}
	return r
}

// Busy records that this replica is overloaded. If it is the holder, it drops its extra
// subscriptions for overloadCooldown, which spreads requests evenly over all replicas.
func (r Replica) Busy(now time.Duration) Replica {
	if r.holds {
		r.busyUntil = now + overloadCooldown
	}
	return r
}

// Placed records the node's part in running a hosted function. A replica that defers to another node
// neither becomes the holder nor helps.
func (r Replica) Placed(p steer.Placement) Replica {
	r.placement = p
	return r
}

// Reconnected records a reconnect to NATS. It forgets all peers and restarts the holder timeout, because
// heartbeats may have been missed while the connection was down.
func (r Replica) Reconnected(now time.Duration) Replica {
	r.peers, r.holderSeen, r.nextHeartbeat = nil, now, now
	return r
}

// Tick expires silent peers and runs the election. It returns the updated state and the actions to
// take. A replica that has no live peer and no lost holder to replace does not become the holder.
func (r Replica) Tick(now time.Duration) (Replica, Actions) {
	for id, lost := range r.lostHolders {
		if now-lost.seen >= orphanTimeout {
			r.lostHolders = withoutPeer(r.lostHolders, id)
		}
	}
	holder, hasLowestID := Heartbeat{}, true
	for id, p := range r.peers {
		switch silent := now - p.seen; {
		case p.Holds && silent <= holderTimeout:
			if holder.ID == "" || p.outranks(holder) {
				holder = p.Heartbeat
			}
		case p.Holds:
			r.lostHolders = withPeer(r.lostHolders, p)
			r.peers = withoutPeer(r.peers, id)
			continue
		case silent > peerTimeout:
			r.peers = withoutPeer(r.peers, id)
			continue
		}
		hasLowestID = hasLowestID && r.id < id
	}
	before := r.heartbeat(now)
	switch {
	case r.placement.Defers:
		r.holds = false
	case r.placement.Leads && !holder.Leads && now >= r.busyUntil:
		r.holds = len(r.peers) > 0 || len(r.lostHolders) > 0
	case r.holds:
		r.holds = holder.ID == "" || before.outranks(holder)
	case holder.ID == "" && (len(r.peers) > 0 || len(r.lostHolders) > 0) && hasLowestID && now-r.holderSeen >= holderTimeout:
		r.holds = true
	}
	heartbeat := r.heartbeat(now)
	helps := r.holds || holder.Shares == 0 && !r.placement.Defers
	do := Actions{Shares: heartbeat.Shares, Wait: holderInterval, Helps: helps}
	if heartbeat != before || now >= r.nextHeartbeat {
		do.Say, r.nextHeartbeat = &heartbeat, now+peerInterval
		if r.holds {
			// This is sooner than Wait, so the next Tick sends a heartbeat even if it runs early.
			r.nextHeartbeat = now + holderInterval/2
		}
	}
	return r, do
}

// withPeer returns a copy of peers that includes p.
func withPeer(peers map[string]peer, p peer) map[string]peer {
	peers = withoutPeer(peers, p.ID)
	peers[p.ID] = p
	return peers
}

// withoutPeer returns a copy of peers without id.
func withoutPeer(peers map[string]peer, id string) map[string]peer {
	rest := map[string]peer{}
	maps.Copy(rest, peers)
	delete(rest, id)
	return rest
}

// heartbeat returns the heartbeat that describes r at now.
func (r Replica) heartbeat(now time.Duration) Heartbeat {
	s := Heartbeat{ID: r.id, Holds: r.holds, Leads: r.placement.Leads}
	if r.holds && now >= r.busyUntil {
		s.Shares = baseShares
		if len(r.peers)+1 >= largeGroup {
			s.Shares = largeGroupShares
		}
		for _, lost := range r.lostHolders {
			s.Shares = max(s.Shares, min(lost.Shares*takeoverShares/baseShares, maxShares))
		}
		if s.Leads {
			s.Shares = r.outbid(s.Shares)
		}
	}
	return s
}

// outbid returns a number above both shares and those of the peers that do not lead. Such a peer then
// yields, even if its release knows nothing of leaders.
func (r Replica) outbid(shares int) int {
	for _, p := range r.peers {
		if !p.Leads {
			shares = max(shares, p.Shares)
		}
	}
	return shares + 1
}

// FinalHeartbeat returns the heartbeat to send at shutdown.
func (r Replica) FinalHeartbeat() Heartbeat { return Heartbeat{ID: r.id, Bye: true} }

// Actions holds what [Replica.Tick] asks the replica to do.
type Actions struct {
	Say    *Heartbeat // heartbeat to broadcast, or nil
	Shares int        // number of extra subscriptions to maintain per operation

	// Helps reports whether the replica should consume triggers. It is true for the holder, and for
	// all replicas while no holder has extra subscriptions.
	Helps bool

	Wait time.Duration // time until the next call to Tick
}
