package host

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/fn/pending"
	"muster/internal/lanes"
	"muster/internal/reserve"
	"muster/wire"
)

// This file holds a term's queues, and frees and awaits their space.

// Limits of the queues that wait for another system. Each origin and each other function has its own.
var (
	fetchLimits   = lanes.Limits{Turns: 128, Batch: 1}
	requestLimits = lanes.Limits{Turns: 64, Batch: 1}
	publishLimits = lanes.Limits{Turns: 16, Batch: 256, First: 16, Paced: true}
)

// term is the state of a replica while it holds the lease.
type term struct {
	*scheduler
	inherited     custom.Lease // from the previous holder
	resets        uint64       // see [follower]
	dropAtStart   string       // see [custom.Pause]
	leaseRevision uint64
	nextBulk      time.Time    // the earliest time for [term.loadInBulk]
	trustedUntil  atomic.Int64 // on the clock of [pulse.Uptime]
	ownWrites     pending.OwnWrites
	lacksSpace    chan struct{} // an entry has begun to wait for space
	ended         chan struct{}

	mu         sync.Mutex
	index      *pending.Index
	isLoaded   bool      // the index has caught up with the bucket once
	countedTo  time.Time // see [custom.Lease]
	activeAt   time.Time
	runners    map[pending.Route]*lanes.Runner[*entry]
	attempting map[uint64]bool // the revisions of the fetches and requests that are under way
}

// entry is a pending key in its queue.
type entry struct {
	*pending.Item
	isRestored bool // it comes from a backup
	isTooSlow  bool // its handler has outlasted the time limit
	stalls     int32
	lacks      *reserve.Demand // what its latest attempt had no space for
	outcome    *heldOutcome    // if not nil, it stands in for the key's value
}

func newTerm(s *scheduler, inherited custom.Lease, revision uint64) *term {
	slices.Sort(inherited.Running)
	return &term{
		scheduler: s, inherited: inherited, resets: s.bucket.LastPoll().Past, dropAtStart: s.pause().Drop, leaseRevision: revision,
		lacksSpace: make(chan struct{}, 1), ended: make(chan struct{}), ownWrites: pending.OwnWrites{Prefix: custom.PendingPrefix},
		index: pending.NewIndex(), activeAt: time.Now(), runners: map[pending.Route]*lanes.Runner[*entry]{}, attempting: map[uint64]bool{},
	}
}

// wasReset reports whether the bucket has been recreated or has lost writes, so that its revisions mean
// something else now.
func (t *term) wasReset() bool { return t.bucket.LastPoll().Past != t.resets }

// runsElsewhere reports whether an earlier holder may still be attempting a revision.
func (t *term) runsElsewhere(revision uint64) bool {
	_, isListed := slices.BinarySearch(t.inherited.Running, revision)
	return isListed && t.now().Before(t.inherited.RunningUntil)
}

func (t *term) isIdle() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.index.IsClean() && time.Since(t.activeAt) > idleTerm
}

// add queues a revision with a value. It needs t.mu.
func (t *term) add(r wire.Revision, f freshness) {
	e := &entry{isRestored: r.Time.Before(t.bucket.Made().Add(-restoredBefore))}
	w := t.decode(r, e.isRestored)
	route, lane := w.Route(t.def.Name)
	e.Item = t.index.Add(r, route, w.Created)
	if f == mayBeStale && route != pending.OwnSends && route != pending.Results {
		t.index.Distrust(e.Item) // only the function's own ops check the key before they take effect
	}

	due := w.Due
	if route.Kind == wire.WaitingFetches && t.runsElsewhere(r.Revision) { // a request waits in its place, to keep the order
		due = t.inherited.RunningUntil
	}
	var notBefore time.Time
	if wait := due.Sub(t.now()); wait > 0 {
		notBefore = time.Now().Add(wait)
	}

	t.runnerFor(route).Add(lane, &lanes.Item[*entry]{Value: e, Sender: w.From, Ordered: w.Ordered}, notBefore)
}

// decode returns the work for a revision. That is a dead letter if the revision is unreadable, or if it comes
// from a backup, since when its work may have been done.
func (t *term) decode(r wire.Revision, isRestored bool) pending.Work {
	w, ok := pending.Decode(t.def.Name, r.Value)
	switch {
	case !ok:
		return pending.Work{Message: t.letters.Unreadable(r)}
	case isRestored && w.Failure == nil:
		e := wire.Errorf(wire.Unavailable, "it was pending in a restored backup, and may have been done since; replay it if it is still wanted")
		return pending.Work{Message: t.letters.Dead(w.Message, e)}
	}
	return w
}

// runnerFor needs t.mu.
func (t *term) runnerFor(route pending.Route) *lanes.Runner[*entry] {
	if runner := t.runners[route]; runner != nil {
		return runner
	}

	limits, carryOut := publishLimits, t.publishTurn
	switch {
	case route == pending.OwnSends, route == pending.Results:
		limits, carryOut = lanes.Records, t.applyTurn
		limits.First = 16
	case route.Kind == wire.WaitingFetches:
		limits, carryOut = fetchLimits, t.callTurn
	case route.Kind == wire.WaitingRequests:
		limits, carryOut = requestLimits, t.callTurn
	}

	t.runners[route] = lanes.NewRunner(t.def.Name, limits, func(_ string, entries []*entry) lanes.Result { return t.takeTurn(route, entries, carryOut) })
	return t.runners[route]
}

func (t *term) hasEnded() bool {
	select {
	case <-t.ended:
		return true
	default:
		return false
	}
}

func (t *term) stopRunners() {
	t.mu.Lock()
	defer t.mu.Unlock()

	close(t.ended)
	for _, runner := range t.runners {
		runner.Stop()
		t.turns.Go(runner.Wait)
	}
}

// purgeMarkers frees the space of finished work until ctx ends.
func (t *term) purgeMarkers(ctx context.Context) {
	purgedAt := time.Now()
	for ctxtime.Sleep(ctx, leasePoll) {
		t.mu.Lock()
		purges, markers := t.index.Purges()
		t.mu.Unlock()
		if markers < pending.SegmentSize && time.Since(purgedAt) < purgeInterval {
			continue
		}

		purgedAt = time.Now()
		for _, p := range purges {
			if t.defersPurges() || t.wasReset() || t.bucket.Usable() != nil || t.bucket.Purge(ctx, p.Filter, p.Through) != nil {
				break // the next round tries again
			}
			t.mu.Lock()
			t.index.Purged(p)
			t.mu.Unlock()
			signal(t.space.remeasure)
		}
	}
}

// admitWaiting retries the entries that have lacked space as soon as they fit, until ctx ends.
func (t *term) admitWaiting(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.lacksSpace:
		}

		for isWaiting, pause := true, measurePause; isWaiting && ctxtime.Sleep(ctx, pause); {
			began := time.Now()
			var hasAdmitted bool
			hasAdmitted, isWaiting = t.admitFitting()

			pause = min(2*pause, measureTick)
			if hasAdmitted {
				pause = measurePause
			}
			pause = max(pause, 20*time.Since(began))
			signal(t.space.remeasure)
		}
	}
}

func (t *term) admitFitting() (hasAdmitted, isWaiting bool) {
	m := t.space.latest.Load()
	if m == nil {
		return false, true
	}

	t.mu.Lock()
	runners := slices.Collect(maps.Values(t.runners))
	t.mu.Unlock()

	promised := t.space.unmeasured(m)
	for _, runner := range runners {
		runner.Expedite(func(e *entry) bool {
			if e.lacks == nil {
				return false
			}
			if !m.fits(*e.lacks, promised) {
				isWaiting = true
				return false
			}
			promised, hasAdmitted = promised.Plus(e.lacks.Amount), true
			return true
		})
	}
	return hasAdmitted, isWaiting
}
