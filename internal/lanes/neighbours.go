package lanes

import (
	"runtime"
	"sync"
	"time"
)

// This file shares a process between one function's backlog and the requests of the others. A backlog keeps
// about two cores and the disk busy, and Go has no priorities. So while other functions get requests, a deep
// backlog rests for a part of each period: half of it on two cores, and less on more.

const (
	// NoteEvery is how often a function that gets requests should call [NoteRequest].
	NoteEvery = 100 * time.Millisecond

	restPeriod  = 500 * time.Millisecond
	deepBacklog = 256
)

// neighbours holds the latest requests of two different functions, newest first.
type neighbours [2]struct {
	function string
	at       time.Time
}

func (n *neighbours) note(function string, now time.Time) {
	if n[0].function != function {
		n[1] = n[0]
	}
	n[0].function, n[0].at = function, now
}

// restUntil returns when a function's backlog may begin turns again, or zero if it may now. The periods follow
// the wall clock, so that the nodes of a cluster, which all store each write, rest together.
func (n *neighbours) restUntil(function string, cores int, now time.Time) time.Time {
	other := n[0]
	if other.function == function {
		other = n[1]
	}

	left := restPeriod/time.Duration(max(cores, 2)) - now.Sub(now.Truncate(restPeriod))
	if left <= 0 || now.Sub(other.at).Abs() > restPeriod {
		return time.Time{}
	}
	return now.Add(left)
}

var process struct {
	sync.Mutex
	neighbours
}

// NoteRequest records that a function of this process has a caller.
func NoteRequest(function string, now time.Time) {
	process.Lock()
	defer process.Unlock()
	process.note(function, now)
}

func restUntil(function string, now time.Time) time.Time {
	process.Lock()
	defer process.Unlock()
	return process.restUntil(function, runtime.GOMAXPROCS(0), now)
}
