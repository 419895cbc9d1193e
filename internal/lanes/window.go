package lanes

import (
	"slices"
	"time"
)

// Limits bound the work that a queue has under way.
type Limits struct {
	Turns int // at the same time
	Batch int // items in one turn
	First int // items in a lane's first turn; more than one only if a turn limits its own time
	// Paced lowers the number of turns while they slow each other down. It suits work that competes for
	// the CPU and the disk, and not work that waits for another system.
	Paced bool
}

// Records are the limits for work that runs handlers, with a lane for each record.
var Records = Limits{Turns: 256, Batch: 256, Paced: true}

const (
	minTurns   = 2
	firstTurns = 4
	// batchTime is how long a turn should take, if its lane has enough items and the disk is not slower.
	batchTime = 500 * time.Millisecond
	// maxTurnTime is half the time limit of a trigger.
	maxTurnTime = 2 * time.Second
	// stuckAfter is the age from which a turn no longer keeps others waiting. Its handler may never return.
	stuckAfter = 5 * time.Second
	// forgetAfter is the idle time after which the next work may be of another kind.
	forgetAfter = time.Second
)

// window decides how many turns run, and how large they are. No fixed numbers would do: a turn may take a
// millisecond or a second.
type window struct {
	Limits
	running   []*slot // oldest first
	size      float64
	unloaded  time.Duration // what a small turn takes beside few others
	lastEnd   time.Time
	hasShrunk bool // since it was last idle
}

// slot is a running turn.
type slot struct {
	began time.Time
	load  int // the turns that ran when it began, including itself
}

func (w *window) hasRoom(now time.Time) bool {
	if len(w.running) == 0 && now.Sub(w.lastEnd) > forgetAfter {
		w.size, w.hasShrunk = firstTurns, false
	}
	return len(w.running) < w.Turns && !now.Before(w.opensAt())
}

// opensAt returns when enough turns will count as stuck for another to begin. It returns zero if time makes
// no difference.
func (w *window) opensAt() time.Time {
	excess := len(w.running) - int(w.size)
	if !w.Paced || excess < 0 || len(w.running) >= w.Turns {
		return time.Time{}
	}
	return w.running[excess].began.Add(stuckAfter)
}

func (w *window) begin(now time.Time) *slot {
	s := &slot{began: now, load: len(w.running) + 1}
	w.running = append(w.running, s)
	return s
}

// end adjusts the window after a turn, and returns the size of the lane's next one. In each round of turns,
// the window halves, doubles, or grows by what the handlers can run in a moment.
func (w *window) end(s *slot, r Result, now time.Time) (batch int) {
	finished := r.Finished
	load := max(s.load, len(w.running))
	i := slices.Index(w.running, s)
	w.running = slices.Delete(w.running, i, i+1)
	w.lastEnd = now

	took := max(now.Sub(s.began), time.Microsecond)
	isSmall := s.load <= minTurns && finished <= max(w.First, 1)
	if finished > 0 && (isSmall || took < w.unloaded) {
		w.unloaded = took
	}

	// On a slow disk, a turn's read and write each wait for the batches that are being stored.
	allowed := min(4*w.unloaded+batchTime/2, maxTurnTime)
	switch {
	case took > allowed || finished == 0:
		w.size = max(w.size-0.5, minTurns)
		w.hasShrunk = true
	case 2*load > int(w.size):
		w.size++
		switch { // on a slow disk, doubling would take seconds to fill the batches
		case r.Handlers > 0:
			w.size = max(w.size, float64(batchTime/2/r.Handlers))
		case !w.hasShrunk: // at worst, the turn has waited for the handlers of all earlier ones
			w.size = max(w.size, float64(s.load)*min(float64(allowed)/float64(took), 8))
		}
		w.size = min(w.size, float64(w.Turns))
	}

	fits := int(time.Duration(finished) * max(batchTime, allowed) / took)
	return max(min(fits, 8*finished, w.Batch), 1)
}
