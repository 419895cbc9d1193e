package resolve

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"muster/functions/resolve/dns"
	"muster/functions/resolve/machine"
	"muster/internal/ctxtime"
	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

const (
	resolverTick = 200 * time.Millisecond // interval at which all services are reconciled
	maxQueries   = 256                    // services that may have a DNS query in flight
	writeTimeout = 2 * time.Second
	queryTimeout = 8 * time.Second

	// Reconciling a service reads all of its leases and may write all of them as its answer. After
	// a service with at least manyLeases has been reconciled, it is therefore skipped for
	// throttlePerLease times its number of leases, up to maxThrottle, even if it changes.
	manyLeases       = 256
	throttlePerLease = 100 * time.Microsecond
	maxThrottle      = 600 * time.Millisecond
)

// resolver queries DNS and publishes the answers of all services.
//
// A resolver lives for one term of leadership. [machine.Service.Reconcile] is the state machine of
// one service: it returns the next state and the effects to execute. The resolver executes them and
// feeds their results back. Only the goroutine of runResolver accesses states and throttledUntil.
type resolver struct {
	*function
	dns            *dns.Client
	isLeader       func() bool // reports whether this replica is still the elected resolver
	electedAt      time.Time
	changes        *runtime.ChangeSet // queue of services whose record or leases have changed
	querySlots     chan struct{}      // semaphore for DNS queries
	results        chan effectResult
	wg             sync.WaitGroup
	states         map[string]machine.Service // by service name
	throttledUntil map[string]time.Time       // by service name, for services with many leases
}

// effectResult carries the result of a DNS query or write back to the resolver loop.
type effectResult struct {
	service string
	apply   func(machine.Service) machine.Service // updates the service's state
}

// runResolver runs the resolver loop until ctx is canceled.
func (f *function) runResolver(ctx context.Context, isLeader func() bool) {
	r := &resolver{
		function: f, dns: dns.New(dns.Config{May: isLeader}), isLeader: isLeader, electedAt: time.Now(), changes: runtime.NewChangeSet(),
		querySlots: make(chan struct{}, maxQueries), results: make(chan effectResult, maxQueries), states: map[string]machine.Service{},
		throttledUntil: map[string]time.Time{},
	}
	f.changed.Store(r.changes) // The bucket watches add changed services to this queue.
	defer f.changed.Store(nil)
	defer r.wg.Wait()
	tick := time.NewTicker(resolverTick)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
			return
		case result := <-r.results:
			if s, ok := r.states[result.service]; ok {
				r.isolate(result.service, func() { r.states[result.service] = result.apply(s) })
				r.isolate(result.service, func() { r.reconcile(ctx, result.service, time.Now()) }) // Pick up changes made in the meantime.
			}
		case <-r.changes.C:
			for _, service := range r.changes.Take() {
				r.isolate(service, func() { r.reconcile(ctx, service, time.Now()) })
			}
		case now := <-tick.C:
			r.reconcileAll(ctx, now)
		}
	}
}

// reconcileAll reconciles every service that has a record, leases or an entry in r.states. It does
// nothing while the in-memory records may be out of date, because the answers could be wrong.
func (r *resolver) reconcileAll(ctx context.Context, now time.Time) {
	if _, cause := r.services.Stale(now); cause != nil {
		return
	}
	all := map[string]bool{}
	for _, service := range append(r.services.Groups(), r.backends.Groups()...) {
		all[service] = true
	}
	for service := range r.states {
		all[service] = true
	}
	for service := range all {
		r.isolate(service, func() { r.reconcile(ctx, service, now) })
	}
}

// isolate runs work for one service. If work panics, that service is skipped for a while and the
// other services are unaffected.
func (r *resolver) isolate(service string, work func()) {
	if err := store.CatchPanic(func() error { work(); return nil }); err != nil {
		r.states[service] = r.handlePanic(service, r.states[service], err)
	}
}

func (r *resolver) handlePanic(service string, s machine.Service, cause error) machine.Service {
	r.Log.Error("resolving a service panicked; will retry", "service", service, "cause", cause)
	return s.Panicked(time.Now())
}

// reconcile advances the state of one service and starts the resulting effects. It stores the new
// state in r.states before it starts them, so that no effect is started twice.
func (r *resolver) reconcile(ctx context.Context, service string, now time.Time) {
	if now.Before(r.throttledUntil[service]) { // A later reconcileAll picks the service up.
		return
	}
	s := r.currentView(service)
	delete(r.throttledUntil, service)
	if n := len(s.leases); n >= manyLeases {
		r.throttledUntil[service] = now.Add(min(time.Duration(n)*throttlePerLease, maxThrottle))
	}
	next, effects := r.states[service].Reconcile(machine.Observation{
		Seen: s.snapshot(), Doubt: r.staleness(s.kind(), now), Begun: r.electedAt, Now: now,
		Held: r.isLeader(), Free: len(r.querySlots) < cap(r.querySlots),
	})
	r.states[service] = next
	if effects.Gone {
		delete(r.states, service)
	}
	if effects.Forget != 0 {
		r.wg.Go(func() { r.deletePublished(ctx, service, effects.Forget) })
	}
	if effects.Ask != nil {
		r.querySlots <- struct{}{}
		r.wg.Go(func() {
			defer func() { <-r.querySlots }()
			r.queryDNS(ctx, service, effects.Ask)
		})
	}
	if effects.Write != nil {
		r.wg.Go(func() { r.write(ctx, service, effects.Write) })
	}
}

// sendResult hands a state update for a service to the resolver loop.
func (r *resolver) sendResult(ctx context.Context, service string, apply func(machine.Service) machine.Service) {
	select {
	case r.results <- effectResult{service, apply}:
	case <-ctx.Done():
	}
}

// queryDNS resolves q and sends the result to the resolver loop.
func (r *resolver) queryDNS(ctx context.Context, service string, q *machine.Query) {
	queryCtx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	result := r.dns.Ask(queryCtx, q.Name, q.Servers)
	r.sendResult(ctx, service, func(s machine.Service) machine.Service {
		// ok is false if the result was discarded, because the source was redefined or leadership
		// was lost. The random number is for jitter.
		next, ok := s.Answered(q.Of, result, r.isLeader(), rand.Float64(), time.Now())
		before, _ := s.Status()
		if after, backends := next.Status(); ok && after != before {
			r.Log.Info("service DNS status changed", "service", service, "old", before, "new", after, "backends", backends, "reason", result.Reason)
		}
		return next
	})
}

// write stores an answer in up to three places: the durable service record (unless w.Record is
// nil), the published answer that clients watch, and the confirmation, a key that stores when DNS
// last returned the answer. It then sends the result to the resolver loop.
func (r *resolver) write(ctx context.Context, service string, w *machine.Write) {
	var result machine.Stored
	panicErr := store.CatchPanic(func() error {
		result.Recorded = w.Record == nil || r.writeRecord(ctx, service, w) // Saved, or nothing to save.
		result.Copy = r.writePublished(ctx, service, w)                     // The new revision, or 0.
		result.Confirmed = w.Confirms && result.Recorded && r.writeConfirmation(ctx, service, w)
		return nil
	})
	r.sendResult(ctx, service, func(s machine.Service) machine.Service {
		if s = s.Stored(w, result); panicErr != nil {
			return r.handlePanic(service, s, panicErr)
		}
		return s
	})
}

// writeRecord saves a changed answer in the service record, and reports whether it succeeded.
func (r *resolver) writeRecord(ctx context.Context, service string, w *machine.Write) bool {
	_, err := r.records.Update(ctx, service, store.Origin{}, func(doc *machine.Record, _ uint64) (bool, error) {
		if !r.isLeader() { // A deposed resolver must not overwrite its successor's newer answer.
			return false, errNotLeader
		}
		return doc.SaveAnswer(w.Of, *w.Record), nil // saves nothing if the source was redefined
	})
	if err != nil && ctx.Err() == nil && !errors.Is(err, errNotLeader) {
		r.Log.Warn("failed to save the answer in the service record", "service", service, "cause", err)
	}
	return err == nil
}

var errNotLeader = errors.New("this replica is no longer the resolver")

// writePublished replaces the published answer. It returns the new revision, or 0 if the write
// failed or its outcome is unknown. The write is a compare-and-set on a revision that was obtained
// before the leadership check, so a resolver that is deposed after the check cannot overwrite its
// successor's answer. After a conflict, writePublished rereads the revision and tries once more.
func (r *resolver) writePublished(ctx context.Context, service string, w *machine.Write) uint64 {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	expected, revisionKnown := w.Follows, w.Sure
	for range 2 {
		if !revisionKnown {
			rev, err := store.Read(ctx, r.publishedLog, service)
			if err != nil {
				return 0
			}
			expected = rev.Revision
		}
		if !r.isLeader() {
			return 0
		}
		rev, err := r.publishedLog.Write(ctx, []store.Entry{{Key: service, Value: w.Copy(time.Now()), Follows: expected, TTL: wire.CopyTTL}})
		if err == nil {
			return rev
		}
		if _, conflict := errors.AsType[*store.Conflict](err); !conflict {
			return 0
		}
		revisionKnown = false
	}
	return 0
}

// writeConfirmation stores when DNS last returned the service's answer, in a key with the TTL
// machine.ConfirmationTTL, and reports whether it succeeded. After a failure, a later [machine.Write]
// requests the confirmation again, even if DNS was not queried again.
func (r *resolver) writeConfirmation(ctx context.Context, service string, w *machine.Write) bool {
	if !r.isLeader() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	return r.Bus.Put(ctx, wire.BucketResolved, wire.ConfirmedKey(service), w.Confirmation(time.Now()), machine.ConfirmationTTL) == nil
}

// deletePublished deletes the published answer and the confirmation of a removed service. The
// published answer is deleted only if it is still at the given revision, because a newer revision
// may belong to a service that was defined again. Any leftover key expires by its TTL.
func (r *resolver) deletePublished(ctx context.Context, service string, revision uint64) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	purgeHeader := map[string][]string{wire.HeaderKVOperation: {wire.KVPurge}, wire.HeaderRollup: {wire.RollupSubject}}
	if _, err := r.publishedLog.Write(ctx, []store.Entry{{Key: service, Header: purgeHeader, Follows: revision}}); err != nil && ctx.Err() == nil {
		r.Log.Debug("failed to delete the published answer", "service", service, "cause", err)
	}
	if rev, err := store.Read(ctx, r.publishedLog, wire.ConfirmedKey(service)); err == nil && !rev.Absent() && r.isLeader() {
		_, _ = store.PurgeAt(ctx, r.publishedLog, rev.Key, rev.Revision) // On failure the key expires by itself.
	}
}

// campaign takes part in the election of the resolver until ctx is canceled, and runs the resolver
// while this replica is elected. It first waits for the buckets to load, so that a new resolver can
// continue from its predecessor's state.
func (f *function) campaign(ctx context.Context) {
	for !f.isSynced() {
		if !ctxtime.Sleep(ctx, 20*time.Millisecond) {
			return
		}
	}
	runtime.Election{Log: f.publishedLog, Key: wire.KeyResolver, Name: "resolver", Say: f.Log}.Hold(ctx, f.runResolver)
}
