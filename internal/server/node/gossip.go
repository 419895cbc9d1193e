package node

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/server/users"
)

// This file lets a node get the users log's latest entries from its peers. A node that returns from
// a pause or a partition forwards its clients' requests at once, but cannot read the log until it
// has found the new leaders, which takes seconds. A peer's entries are committed, so they are as
// good as the log's.

const (
	gossipInterval = 250 * time.Millisecond
	recentEntries  = 1024
)

// recentLog holds the last entries that a node has applied. It has its own lock, so that a peer
// gets its answer while this node waits for the log's leader.
type recentLog struct {
	mu      sync.Mutex
	entries map[uint64]json.RawMessage
}

func (r *recentLog) add(seq uint64, entry []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.entries == nil {
		r.entries = map[uint64]json.RawMessage{}
	}
	r.entries[seq] = entry
	delete(r.entries, seq-recentEntries)
}

// entry serves opEntry. It returns nil if the node has not applied the entry, and [users.NotFound] if
// that was too long ago.
func (l *usersLog) entry(_ context.Context, _ string, seq uint64) (json.RawMessage, error) {
	applied := l.applied.Load()
	l.recent.mu.Lock()
	defer l.recent.mu.Unlock()
	entry := l.recent.entries[seq]
	if entry == nil && seq <= applied {
		return nil, &users.Refusal{Reason: users.NotFound, Message: "the entry is not recent"}
	}
	return entry, nil
}

// followPeer applies the entries that a peer has and this node lacks, until the node stops.
func (n *Node) followPeer(peer int) {
	for n.running.Err() == nil {
		asked, seq := time.Now(), n.log.applied.Load()+1
		ctx, cancel := context.WithTimeout(n.running, 2*logTimeout)
		entry, err := users.Request[json.RawMessage](ctx, n.usersConn, peerSubject(opEntry, peer), seq)
		cancel()
		if err == nil && entry == nil {
			n.confirm(asked)
		}
		// The poll of the log reports errors, and saves the entry.
		if err != nil || entry == nil || n.log.apply(seq, entry) != nil {
			ctxtime.Sleep(n.running, gossipInterval)
		}
	}
}
