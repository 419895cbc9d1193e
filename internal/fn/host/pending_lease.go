package host

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nuid"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/fn/pending"
	"muster/runtime/pulse"
	"muster/runtime/store"
	"muster/wire"
)

// This file takes, renews and hands over the lease on the function's pending keys. A term is the time for
// which a replica holds it.

const (
	leasePoll = 250 * time.Millisecond
	// idleTerm is how long a term lasts without work. It saves occasional work the write of a lease.
	idleTerm = 3 * time.Second
	// handOverFor outlasts an attempt, and the write of its outcome.
	handOverFor = core.MaxFetchWait + core.EffectTimeout + 2*time.Second
)

var errLeaseLost = errors.New("another replica has taken the lease")

// scheduler runs the function's pending keys while this replica holds the lease.
type scheduler struct {
	*host
	keys pending.Namer
	wake chan struct{}        // this replica has written a pending key
	term atomic.Pointer[term] // nil while it does not hold the lease
	load atomic.Int64         // see [custom.Lease]

	candidate pending.Candidate

	// Turns outlive their term, so that a response that is under way is not lost.
	turns       sync.WaitGroup
	turnsCtx    context.Context //nolint:containedctx // only finish ends it
	cancelTurns context.CancelFunc
}

func newScheduler(h *host) *scheduler {
	s := &scheduler{host: h, wake: make(chan struct{}, 1), candidate: pending.Candidate{ID: nuid.Next()}}
	s.turnsCtx, s.cancelTurns = context.WithCancel(context.Background())
	return s
}

// run returns when ctx ends. Call finish afterwards.
func (s *scheduler) run(ctx context.Context) {
	var emptyAt uint64 // the bucket's last revision when it had no pending key
	var checkedAt time.Time

	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		case <-time.After(pulse.Align(leasePoll)):
			if s.bucket.LastPoll().Last == emptyAt && time.Since(checkedAt) < idleRescan {
				continue
			}
		}

		s.awaitResume(ctx)

		last := s.bucket.LastPoll().Last
		hasWork, err := s.hasPendingKeys(ctx)
		if err == nil && !hasWork {
			emptyAt, checkedAt = last, time.Now()
			s.candidate.SawNoWork()
			s.load.Store(0)
			continue
		}

		checkedAt = time.Time{}
		if err != nil || !s.tryTerm(ctx) { // the readiness checks report an outage of the bucket
			ctxtime.Sleep(ctx, pollInterval)
		}
	}
}

// hasPendingKeys counts their markers too, which a holder has to purge.
func (h *host) hasPendingKeys(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	first, err := h.bucket.After(ctx, custom.PendingKeys, 0)
	return first.Revision != 0, err
}

// finish waits for the turns that are under way. It cancels them shortly before ctx's deadline.
func (s *scheduler) finish(ctx context.Context) {
	defer s.cancelTurns()
	deadline, _ := ctx.Deadline()
	defer time.AfterFunc(time.Until(deadline)-2*time.Second, s.cancelTurns).Stop()

	done := make(chan struct{})
	go func() {
		s.turns.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

func (s *scheduler) readLease(ctx context.Context) (lease custom.Lease, stored wire.Revision, err error) {
	stored, err = store.Read(ctx, s.bucket, custom.LeaseKey)
	if err == nil && !stored.Absent() && json.Unmarshal(stored.Value, &lease) != nil {
		lease = custom.Lease{Holder: "unknown"} // it holds no data, and expires like any other
	}
	return lease, stored, err
}

// tryTerm serves one term if this replica should take the lease, and reports whether it has.
func (s *scheduler) tryTerm(ctx context.Context) bool {
	lease, stored, err := s.readLease(ctx)
	if err != nil {
		return false
	}
	if !stored.Absent() {
		s.load.Store(lease.Load)
	}
	if s.isPaused() || !s.candidate.ShouldTake(lease, stored.Time, s.preferred.Load(), s.now()) {
		return false
	}

	t := newTerm(s, lease, stored.Revision)
	s.term.Store(t)
	defer s.term.Store(nil)
	if t.renew(ctx) != nil {
		return false
	}

	serving, stop := context.WithCancel(ctx)
	var loops sync.WaitGroup
	loops.Go(func() { t.follow(serving) })
	loops.Go(func() { t.purgeMarkers(serving) })
	loops.Go(func() { t.admitWaiting(serving) })
	isHeld := t.hold(ctx)
	stop()
	loops.Wait()

	t.stopRunners()
	if isHeld {
		t.release(context.WithoutCancel(ctx))
	}
	signal(s.wake) // the term may have missed the latest key
	return true
}

// hold renews the lease until the term should end, and reports whether this replica still has it.
func (t *term) hold(ctx context.Context) bool {
	renewedAt := time.Now()
	for ctxtime.Sleep(ctx, pulse.Align(leasePoll)) {
		if t.wasReset() {
			return false
		}
		if t.isIdle() || t.isInterrupted() || !t.candidate.ShouldKeep(t.preferred.Load(), t.now()) {
			return true
		}
		if time.Since(renewedAt) < pending.RenewEvery {
			continue
		}

		began := time.Now()
		switch err := t.renew(ctx); {
		case err == nil:
			renewedAt = began
		case errors.Is(err, errLeaseLost):
			return false
		}
	}
	return true
}

// renew stores the lease with a current summary of the work.
func (t *term) renew(ctx context.Context) error {
	sent := pulse.Uptime(time.Now())
	err := t.writeLease(ctx, t.describe(t.candidate.ID))
	if err == nil {
		t.trustedUntil.Store(int64(sent + pending.TrustFor))
	}
	if !errors.Is(err, errLeaseLost) && ctx.Err() == nil {
		t.problems.attempted(custom.LeaseKey, "the start of its sends and fetches", err)
	}
	return err
}

// isTrusted reports whether the lease is certain to be this replica's.
func (t *term) isTrusted() bool {
	return pulse.Uptime(time.Now()) < time.Duration(t.trustedUntil.Load())
}

// describe returns the lease to store.
func (t *term) describe(holder string) custom.Lease {
	t.mu.Lock()
	defer t.mu.Unlock()

	lease := t.inherited
	lease.Holder, lease.Load = holder, max(t.load.Load(), t.index.Load())
	if t.isLoaded || len(lease.Waiting) == 0 {
		lease.Waiting, lease.CountedTo = t.index.Waiting(), t.countedTo
	}
	if t.now().After(lease.RunningUntil) {
		lease.Running, lease.RunningUntil = nil, time.Time{}
	}
	if holder == "" && len(t.attempting) > 0 {
		lease.Running = slices.AppendSeq(slices.Clone(lease.Running), maps.Keys(t.attempting))
		lease.RunningUntil = t.now().Add(handOverFor)
	}
	return lease
}

// writeLease does not wait behind the store's writes, because the lease matters most during a backlog.
func (t *term) writeLease(ctx context.Context, lease custom.Lease) error {
	value, err := encode("the lease", lease)
	if err != nil {
		return err
	}
	// A write that is abandoned leaves the revision unknown, so the end of ctx does not interrupt it.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pending.RenewEvery+2*t.bucket.Delay())
	defer cancel()

	entry := following(wire.Revision{Revision: t.leaseRevision}, replacement(custom.LeaseKey, value))
	revision, err := observedBucket{t.bucket, t.host}.Write(ctx, []store.Entry{entry})
	if err == nil {
		t.leaseRevision = revision
		return nil
	}

	if isConflict(err) { // perhaps with an earlier write of this replica that was not acknowledged
		current, stored, readErr := t.readLease(ctx)
		if readErr != nil {
			return readErr
		}
		if current.Holder != t.candidate.ID {
			return errLeaseLost
		}
		t.leaseRevision = stored.Revision
	}
	return t.writeError(err)
}

// release lets another replica take the lease at once. After an error, the lease expires instead.
func (t *term) release(ctx context.Context) {
	lease := t.describe("")
	if len(lease.Waiting)+len(lease.Running) > 0 {
		_ = t.writeLease(ctx, lease)
		return
	}

	ctx, cancel := context.WithTimeout(ctx, pending.RenewEvery)
	defer cancel()
	_ = t.bucket.Purge(ctx, custom.LeaseKey, t.leaseRevision)
}
