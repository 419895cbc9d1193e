package runtime

import (
	"context"
	"slices"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"

	"muster/internal/ctxtime"
	"muster/internal/steer"
	"muster/runtime/holder"
	"muster/runtime/internal/reader"
	"muster/runtime/pulse"
	"muster/wire"
)

// This file sends a function's changes to the preferred writer on the nodes of a cluster, where a
// replica controls its NATS server and so needs no extra subscriptions. See package steer.

// routedHeartbeat is a heartbeat that replicas with and without a router both understand.
type routedHeartbeat struct {
	holder.Heartbeat
	Routed bool `json:"routed,omitzero"` // the sender receives on [steer.Subject]
}

// routedShares is the number of extra subscriptions that a routed preferred writer pretends to have.
// An elected one with the usual number then yields to it.
const routedShares = 301

// steer routes requests until ctx is done, and returns once no node sends any to this replica.
func (e *extraSubscriptions) steer(ctx context.Context, router steer.Router) {
	b := e.service.bus
	heartbeats := make(chan *nats.Msg, 1024)
	sub, err := b.link.NC.ChanSubscribe(wire.HeartbeatSubject(e.service.path), heartbeats)
	subs := []*nats.Subscription{sub}
	for subject := range e.ops {
		if err == nil {
			sub, err = b.link.NC.ChanSubscribe(steer.Subject(b.id, subject), e.queue)
			subs = append(subs, sub)
		}
	}
	if err != nil {
		return // the connection is closed
	}
	lastClaim := e.followLeader(ctx, router, heartbeats)
	for subject := range e.ops {
		router.Route(subject, "", "")
	}
	// The other nodes need time to act on the last heartbeat. The shorter pause is for requests
	// that this node's server has just mapped.
	ctxtime.Sleep(b.link.Closing, max(time.Until(lastClaim.Add(steer.Timeout)), 25*time.Millisecond))
	reader.Drain(subs...)
	e.awaitDispatched()
}

// followLeader applies the decisions of package steer until ctx is done. It returns when this replica
// last claimed to be the preferred writer.
func (e *extraSubscriptions) followLeader(ctx context.Context, router steer.Router, heartbeats <-chan *nats.Msg) (lastClaim time.Time) {
	s, l := e.service, e.service.bus.link
	now := func() time.Duration { return l.Pulse.Awake(time.Now()) }
	subject, state, overloads, claims := wire.HeartbeatSubject(s.path), steer.State{ID: s.bus.id}, e.overloads.Load(), false
	announce := func(claim bool) {
		h := routedHeartbeat{Heartbeat: holder.Heartbeat{ID: state.ID, Bye: true}}
		if claim {
			h, lastClaim = routedHeartbeat{holder.Heartbeat{ID: state.ID, Holds: true, Shares: routedShares}, true}, time.Now()
		}
		if data, err := json.Marshal(h); err == nil && (claim || claims) {
			_ = l.NC.Publish(subject, data) // a claim is repeated or expires, so a loss is harmless
		}
		if claim != claims {
			claims = claim
			s.log.Info("preferred writer changed", "most_come_here", claim)
		}
	}
	defer announce(false)
	receive := func(m *nats.Msg) {
		var h routedHeartbeat
		switch {
		case m.Subject != subject || json.Unmarshal(m.Data, &h) != nil: // a JetStream consumer may deliver here
		case h.Holds && h.Shares > 0:
			state = state.Claimed(h.ID, h.Routed, now())
		default:
			state = state.Released(h.ID)
		}
	}
	bucket := s.fn.Buckets[slices.IndexFunc(s.fn.Buckets, func(u Use) bool { return u.Writes })].Bucket
	// All replicas lose the bucket while its leader is elected, so only its first use counts.
	foundBucket := false
	tick := time.NewTimer(0)
	defer tick.Stop()
	for {
		isDue := false
		select {
		case <-ctx.Done():
			return lastClaim
		case m := <-heartbeats:
			receive(m)
		case <-tick.C:
			isDue = true
			tick.Reset(pulse.Align(steer.Interval))
		}
		for len(heartbeats) > 0 { // read the backlog first, or a live writer would appear silent
			receive(<-heartbeats)
		}
		if n := e.overloads.Load(); n != overloads {
			state, overloads = state.Busy(now()), n
		}
		foundBucket = foundBucket || s.bus.Bucket(bucket).Check().OK
		d := state.Decide(foundBucket && isReady(&s.fn) && router.Accepts(), router.Leads(wire.BucketStream(bucket.Name)), now())
		if isDue {
			announce(d.Claims)
		}
		for subject := range e.ops {
			router.Route(subject, d.Preferred, d.Local)
		}
		e.setPreferred(d.Helps)
	}
}
