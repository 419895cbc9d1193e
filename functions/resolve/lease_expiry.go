package resolve

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"muster/functions/resolve/machine"
	"muster/internal/ctxtime"
	"muster/internal/parallel"
	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// This file runs the background task that ends expired leases; [machine.Expirer] makes the
// decisions. A lease must not expire during an outage that prevents its renewal. Replicas therefore
// write a periodic probe to the key [wire.KeyOpen] in the lease bucket. A stored probe shows that a
// renewal could have been stored too, so a replica ends a lease only once a probe was stored at or
// after the lease's deadline. Every write is a compare-and-set.

const (
	minCheckInterval   = 5 * time.Millisecond // shortest wait between two checks of the leases
	expiryWriteTimeout = time.Second          // for one probe, or for one batch of lease endings
	maxConcurrentEnds  = 64                   // leases that may be ended in parallel
)

// onProbe is called by the watch on the lease bucket for each key that is not a lease, and records
// the latest probe. stored is when r was written, on this process's clock.
func (f *function) onProbe(r store.Revision, stored time.Time) {
	if r.Key != wire.KeyOpen {
		return
	}
	last := f.latestProbe.Load()
	probe, err := last.Observe(r, stored)
	if probe == last { // r is a redelivery or a delete marker.
		return
	}
	if err != nil {
		f.Log.Warn("failed to decode the lease renewal probe", "key", r.Key, "cause", err)
	}
	f.latestProbe.Store(probe)
}

// runLeaseExpiry writes probes and ends expired leases until ctx is canceled.
func (f *function) runLeaseExpiry(ctx context.Context) {
	e := machine.NewExpirer(f.started, rand.Float64()) // the random number staggers the replicas' writes
	for {
		now := time.Now()
		_, staleErr := f.backends.Stale(now)
		next, actions := e.Reconcile(machine.Leases{All: f.allLeases, Blind: staleErr != nil, Told: f.latestProbe.Load(), Resolves: f.changed.Load() != nil, Now: now})
		e = next
		f.endLeases(ctx, actions.End)
		wait := max(time.Until(actions.Next), minCheckInterval)
		if actions.Tell {
			e, wait = f.writeProbe(ctx, e, now)
		}
		if !ctxtime.Sleep(ctx, wait) {
			return
		}
	}
}

// allLeases iterates over the leases of all services in this replica's memory.
func (f *function) allLeases(yield func(machine.Item[*machine.Lease]) bool) {
	for _, service := range f.backends.Groups() {
		for _, l := range f.backends.Group(service) {
			if !yield(toMachineItem(l)) {
				return
			}
		}
	}
}

// writeProbe writes a probe. It returns the Expirer's next state and the time to wait before the
// next check, which is [machine.ProbeRetry] if the probe must be retried.
func (f *function) writeProbe(ctx context.Context, e machine.Expirer, now time.Time) (machine.Expirer, time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, expiryWriteTimeout)
	defer cancel()
	last := f.latestProbe.Load()
	// The bucket's Now is the time on the NATS server's clock.
	probe := e.NextProbe(last, now, f.Bus.Bucket(runtime.Backends).Now())
	if probe.Unsure { // No probe is known, or the last write failed, so read the key's revision first.
		rev, err := f.leaseLog.Last(ctx, wire.KeyOpen)
		if err != nil || !rev.Absent() && rev.Revision != probe.Follows {
			return e, machine.ProbeRetry // Retry after the watch has delivered the newer probe.
		}
		probe.Follows = rev.Revision
	}
	// Beside requires space for both the new probe and the one that it replaces. A full bucket,
	// which rejects renewals, therefore rejects the probe too.
	revision, err := f.leaseLog.Write(ctx, []store.Entry{{Key: wire.KeyOpen, Value: probe.Value, Follows: probe.Follows, Beside: true}})
	if err != nil {
		return e.Wrote(probe, classifyProbeError(err)), machine.ProbeRetry
	}
	// Use the new probe immediately, unless the watch has already delivered a newer one.
	f.latestProbe.CompareAndSwap(last, probe.Stored(revision))
	return e.Wrote(probe, machine.ProbeStored), minCheckInterval
}

// classifyProbeError classifies a failed probe write: ProbeConflict for a lost race or a missing
// reply, ProbeTooLarge for a probe above the value size limit, and ProbeRefused for any other
// error. Only ProbeRefused counts as an outage.
func classifyProbeError(err error) machine.ProbeResult {
	switch _, conflict := errors.AsType[*store.Conflict](err); {
	case conflict, errors.Is(err, store.ErrUnacknowledged):
		return machine.ProbeConflict
	case wire.AsError(err).Code == wire.TooLarge:
		return machine.ProbeTooLarge
	}
	return machine.ProbeRefused
}

// endLeases marks expired leases as ended, with the same write as a deregistration. A conflict
// means that the lease was renewed or ended concurrently, and is ignored.
func (f *function) endLeases(ctx context.Context, expired []machine.End) {
	if len(expired) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, expiryWriteTimeout)
	defer cancel()
	_ = parallel.ForEach(len(expired), maxConcurrentEnds, func(i int) error { // Each failure is handled below.
		l := expired[i]
		_, err := f.leaseLog.Write(ctx, []store.Entry{{Key: l.Key, Value: l.Value, Follows: l.Follows, TTL: machine.EndedTTL}})
		if _, conflict := errors.AsType[*store.Conflict](err); err != nil && !conflict {
			f.Log.Debug("failed to end an expired lease; will retry", "key", l.Key, "cause", err)
		}
		return nil
	})
}
