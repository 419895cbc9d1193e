package node

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/server/users"
	"muster/runtime/spec"
	"muster/wire"
)

// This file keeps a node that has missed a revocation from acting for the revoked user, and one that has
// missed an enrolment from rejecting the new user.
//
// A node is stale unless a peer has confirmed, within [users.Lease], that it has no newer entry of the
// users log. A stale node's functions refuse changes. Before a stale node gets a new route, it closes its
// users' connections, and it admits none until it has caught up. A revocation is therefore in effect
// everywhere once two nodes have it, the lease has passed, and the third has it too or has no route to them.

// isStale reports whether the node may have missed a revocation.
func (n *Node) isStale() bool {
	if len(n.All) == 1 {
		return false
	}
	at := n.confirmedAt.Load()
	// Only the wall clock advances while the machine is suspended.
	return at == nil || time.Since(*at) > users.Lease || time.Since(at.Round(0)) > users.Lease
}

// confirm records a peer's answer to a question that was sent at the given time.
func (n *Node) confirm(asked time.Time) {
	if at := n.confirmedAt.Load(); at == nil || asked.After(*at) {
		n.confirmedAt.Store(&asked)
	}
	if !n.isStale() {
		n.auth.fencedUntil.Store(nil)
	}
}

// catchUpTimeout is how long a client with an unknown key waits. Clients give up on a node after 2 s.
const catchUpTimeout = time.Second

// awaitCurrent reports whether a peer confirms in time that the node has every entry that existed at the call.
func (n *Node) awaitCurrent() bool {
	for started := time.Now(); len(n.All) > 1; {
		if at := n.confirmedAt.Load(); at != nil && at.After(started) {
			break
		}
		if time.Since(started) > catchUpTimeout || !ctxtime.Sleep(n.running, gossipInterval/10) {
			return false
		}
	}
	return true
}

// Admit returns an error if the node's functions must not accept a change; see [runtime.Options].
func (n *Node) Admit(in *spec.Inbound) error {
	if !n.isStale() {
		// A request may have waited in a function's queue until this node had caught up.
		if _, isRevoked := n.auth.revoked.Load(spec.SenderOf(in.Header)); isRevoked {
			return wire.Errorf(wire.Unavailable, "this user is revoked; this attempt changed nothing").With("outcome", wire.NotApplied)
		}
		return nil
	}
	return wire.Errorf(wire.Unavailable, "node %s has no contact with a majority of the nodes, so it cannot tell which users are revoked; this attempt changed nothing", n.self().name()).
		With("outcome", wire.NotApplied)
}

// fenceIfStale runs in the TLS handshake of each route, before the route carries any message.
func (n *Node) fenceIfStale(tls.ConnectionState) error {
	if !n.isStale() {
		return nil
	}
	a := n.auth
	a.mu.Lock()
	a.fencedUntil.Store(new(time.Now().Add(staleAfter))) // users can connect even if no peer ever answers
	ids := slices.Collect(maps.Keys(a.connections))
	a.mu.Unlock()
	for _, id := range ids {
		disconnect(n.srv, id)
	}
	return nil
}

// lockUnfenced locks a.mu once the node admits users. A rejection would tell them that their key is wrong.
func (a *authenticator) lockUnfenced() {
	for ; ; time.Sleep(10 * time.Millisecond) {
		a.mu.Lock()
		if until := a.fencedUntil.Load(); until == nil || time.Now().After(*until) {
			return
		}
		a.mu.Unlock()
	}
}

// behindTimeout is how long a peer may take to get an entry by gossip.
const behindTimeout = 3 * gossipInterval

// behind serves opBehind. It returns the nodes that have a route to this one and lack the entry seq.
func (n *Node) behind(ctx context.Context, _ string, seq uint64) (names []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, behindTimeout)
	defer cancel()
	has := make([]bool, len(n.All))
	var polls sync.WaitGroup
	for peer := range n.All {
		polls.Go(func() {
			for !has[peer] && ctx.Err() == nil {
				entry, err := users.Request[json.RawMessage](ctx, n.usersConn, peerSubject(opEntry, peer), seq)
				if has[peer] = entry != nil || err != nil && users.AsRefusal(err).Reason == users.NotFound; !has[peer] {
					ctxtime.Sleep(ctx, gossipInterval/5)
				}
			}
		})
	}
	polls.Wait()
	routes, err := n.srv.Routez(nil)
	if err != nil {
		return nil, err
	}
	for _, route := range routes.Routes {
		if peer := slices.IndexFunc(n.All, func(a Address) bool { return a.name() == route.RemoteName }); peer >= 0 && !has[peer] {
			names = append(names, route.RemoteName)
		}
	}
	return names, nil
}

// propagateRevocation is like propagate, and also reports which of the unconfirmed nodes can still pass
// on their users' messages.
func (n *Node) propagateRevocation(ctx context.Context, seq uint64) users.Revoked {
	r := n.propagate(ctx, seq)
	if len(r.Unconfirmed) == 0 {
		return r
	}
	behind := make([][]string, len(n.All))
	var requests sync.WaitGroup
	for i, a := range n.All {
		if slices.Contains(r.Confirmed, a.name()) {
			requests.Go(func() { behind[i], _ = users.Request[[]string](ctx, n.usersConn, peerSubject(opBehind, i), seq) }) // an older node cannot tell
		}
	}
	requests.Wait()
	r.Connected = slices.DeleteFunc(slices.Clone(r.Unconfirmed), func(name string) bool { return !slices.Contains(slices.Concat(behind...), name) })
	return r
}
