package lanes

import (
	"sync"
	"time"
)

// This file tracks which functions have callers. A backlog rests for those of others (bursts.go).

const (
	// NoteEvery is how often a function that gets requests should call [NoteRequest].
	NoteEvery = 100 * time.Millisecond
	// callersFor is how long after a request its function counts as having callers. It outlasts the pause
	// between two reports of a peer.
	callersFor = 750 * time.Millisecond
)

// neighbours holds the latest requests of two different functions, newest first.
type neighbours struct {
	mu     sync.Mutex
	latest [2]request
}

type request struct {
	function string
	at       time.Time
}

func (r request) isRecent(now time.Time) bool { return now.Sub(r.at).Abs() < callersFor }

// Every node stores a backlog's writes, so the callers of the other nodes count too.
var process, peers neighbours

// NoteRequest records that a function of this process has a caller.
func NoteRequest(function string, now time.Time) { process.note(function, now) }

// Called returns up to two functions that have callers in this process, for [NotePeer] on the other nodes.
func Called(now time.Time) (functions []string) {
	process.mu.Lock()
	defer process.mu.Unlock()

	for _, r := range process.latest {
		if r.isRecent(now) {
			functions = append(functions, r.function)
		}
	}
	return functions
}

// NotePeer records that functions have callers on another node.
func NotePeer(functions []string, now time.Time) {
	for _, function := range functions {
		peers.note(function, now)
	}
}

func (n *neighbours) note(function string, now time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.latest[0].function != function {
		n.latest[1] = n.latest[0]
	}
	n.latest[0] = request{function, now}
}

// haveCallers reports whether any function but the given one has callers.
func (n *neighbours) haveCallers(except string, now time.Time) bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	other := n.latest[0]
	if other.function == except {
		other = n.latest[1]
	}
	return other.isRecent(now)
}
