package lanes

import "time"

// This file shares a node between one function's backlog and the requests of the others. A backlog keeps about
// two cores and the disk busy, and Go has no priorities. So a deep backlog works in bursts, and rests in between:
// for half of the time on two cores, and less on more.

const (
	deepBacklog = 256
	burstTime   = 500 * time.Millisecond // in which a burst begins turns
)

type burst struct{ began, restEnds time.Time }

// RestUntil returns when [Queue.Next] may be called again, or zero if it may now. Call it while the queue
// shares a machine that has the given number of cores.
//
// A burst lasts until its latest turn has ended, which can be long after burstTime. A turn that is stuck
// adds nothing to it.
func (q *Queue[T]) RestUntil(cores int, now time.Time) time.Time {
	if !q.window.Paced || q.Len() < deepBacklog {
		return time.Time{}
	}

	b := &q.burst
	if !now.Before(b.restEnds) {
		b.began = now
	}
	took := max(q.window.lastEnd.Sub(b.began), burstTime)
	b.restEnds = b.began.Add(took + took/time.Duration(max(cores-1, 1)))

	if now.Sub(b.began) < burstTime {
		return time.Time{}
	}
	return b.restEnds
}
