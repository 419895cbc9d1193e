package hosting

import (
	"context"
	"slices"
	"time"

	"muster/internal/deployment"
	"muster/internal/lanes"
)

// This file exchanges the nodes' claims on functions; see [steer.Placement]. A node of an earlier release
// claims nothing, so no node defers to it.

const (
	// claimLifetime is how long the claims of a silent node count. It outlasts the election of a new
	// leader, which ends them sooner.
	claimLifetime = 10 * time.Second
	// A node counts as missing between these two durations of silence. After that, the streams have settled.
	missingFrom, missingUntil = 2 * time.Second, time.Minute
)

// peers holds what the other nodes have last answered, by name. It is immutable.
type peers map[string]peer

type peer struct {
	claims    []string // sorted
	heardAt   time.Time
	isMissing bool
}

// after returns the peers after a round of answers, which include that of the node self.
func (all peers) after(answers []deployment.Answer, self string, now time.Time) peers {
	current := peers{}
	for _, a := range answers {
		if a.Node == self {
			continue
		}

		p := all[a.Node]
		if !a.Unreachable {
			p = peer{claims: a.Claims, heardAt: now}
		}

		silence := now.Sub(p.heardAt)
		if silence >= claimLifetime {
			p.claims = nil
		}
		p.isMissing = silence >= missingFrom && silence < missingUntil
		current[a.Node] = p
	}
	return current
}

// claim reports whether the leader of a function's bucket claims the function. During an election,
// leader is "", and any claim counts.
func (all peers) claim(function, leader string) bool {
	for name, p := range all {
		_, claims := slices.BinarySearch(p.claims, function)
		if claims && (leader == name || leader == "") {
			return true
		}
	}
	return false
}

func (all peers) anyMissing() bool {
	for _, p := range all {
		if p.isMissing {
			return true
		}
	}
	return false
}

// askPeers sends each query to the nodes and keeps their answers, until ctx ends. It runs beside
// watchStreams, which a frozen peer must not delay.
func (h *Host) askPeers(ctx context.Context, queries <-chan deployment.Query) {
	for {
		select {
		case <-ctx.Done():
			return
		case q := <-queries:
			answers := h.Ask(ctx, q)
			h.peers.Store(new(h.peers.Load().after(answers, h.Name(), time.Now())))
		}
	}
}

// answerPeer wakes the functions for which a peer has found triggers, and returns this node's claims.
func (h *Host) answerPeer(q deployment.Query) (claims []string) {
	lanes.NotePeer(q.Called, time.Now())

	for _, i := range h.activeInstances() {
		if slices.Contains(q.Triggered, i.name) {
			i.demand.noteWork()
		}
		if i.demand.placement().Claims && !i.isRetired() {
			claims = append(claims, i.name)
		}
	}

	slices.Sort(claims)
	return claims
}
