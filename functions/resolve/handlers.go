package resolve

import (
	"cmp"
	"context"
	"strings"
	"time"

	"muster/functions/resolve/machine"
	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// This file holds the request handlers that change services and leases. A service's record names
// the source of its backends, such as DNS. For the source "leases", each backend registers under
// its own key, <service>.<backend>, and must renew that lease before its TTL runs out. A token (the
// field Lease) identifies the holder of a lease.

// define sets the source of a service. A source that can never yield a reachable backend, such as
// one with the address 0.0.0.0, is rejected unless the service already has exactly that source.
func (f *function) define(ctx context.Context, r *runtime.Request[wire.Source]) (any, error) {
	source := r.Body
	if err := machine.CheckSource(&source); err != nil {
		return nil, err
	}
	service, now, reachErr := r.IDs[0], time.Now(), machine.CheckReach(&source)
	doc, err := f.records.Update(ctx, service, r.Origin, func(doc *machine.Record, _ uint64) (bool, error) {
		if reachErr != nil && !doc.Has(&source) {
			return false, reachErr
		}
		return f.setSource(doc, service, &source, now), nil
	})
	if err != nil {
		return nil, err
	}
	return wire.ServiceDefined{Service: service, Revision: doc.Revision}, nil
}

// setSource sets the source in a service record. For a lease source it also fills in the answer,
// provided that this process's in-memory copy of the leases is current. If the answer were left to
// the background write that follows, that write would change the record's revision, and repeating
// the same define would return a different one.
func (f *function) setSource(doc *machine.Record, service string, s *wire.Source, now time.Time) (changed bool) {
	if !doc.Define(s, now) {
		return false
	}
	if s.Leases != nil && f.staleness(wire.SourceLeases, now).Why == nil {
		doc.SaveLeases(toMachineItems(f.backends.Group(service)), now)
	}
	return true
}

// remove deletes a service. It clears the record before it deletes the leases, so that a concurrent
// register finds the record cleared and defines the service again. A retry with the same request ID
// does not clear the record again. It deletes the remaining leases, except those of backends that
// registered after the first attempt cleared the record.
func (f *function) remove(ctx context.Context, r *runtime.Request[struct{}]) (any, error) {
	service := r.IDs[0]
	removedRevision, err := f.clearRecord(ctx, service, r.Origin)
	if err != nil {
		return nil, err
	}
	leases, err := f.listLeases(ctx, service)
	if err != nil {
		return nil, err
	}
	redefined := true // The update below only reads. A corrupt record counts as redefined.
	_, err = f.records.Update(ctx, service, store.Origin{}, func(doc *machine.Record, _ uint64) (bool, error) {
		redefined = doc.Source != nil
		return false, nil
	})
	if err != nil && wire.AsError(err).Code != wire.CorruptRecord {
		return nil, err
	}
	for _, rev := range leases {
		if redefined && machine.RegisteredAfter(rev.Value, removedRevision) { // The backend registered after the removal.
			continue
		}
		if err := f.purgeLease(ctx, rev); err != nil {
			return nil, err
		}
	}
	return wire.ServiceRemoved{Service: service}, nil
}

// purgeLease deletes the lease that listLeases returned, even if it has been renewed since. If the
// key holds a different token by now, a backend has registered again and has received a success
// reply, so its lease is kept.
func (f *function) purgeLease(ctx context.Context, listed store.Revision) error {
	for rev := listed; ; {
		removed, err := store.PurgeAt(ctx, f.leaseLog, rev.Key, rev.Revision)
		if err != nil || removed {
			return err
		}
		if rev, err = store.Read(ctx, f.leaseLog, rev.Key); err != nil || rev.Absent() || !machine.SameLease(listed.Value, rev.Value) {
			return err
		}
	}
}

// clearRecord removes the source from a service's record. It fails with ServiceNotFound if the
// service has neither a source nor leases. It returns the revision of the cleared record; for a
// retry, that is the revision from the first attempt.
func (f *function) clearRecord(ctx context.Context, service string, from store.Origin) (uint64, error) {
	leases, err := f.listLeases(ctx, service)
	if err != nil {
		return 0, err
	}
	doc, err := f.records.Update(ctx, service, from, func(doc *machine.Record, _ uint64) (bool, error) {
		if doc.Source == nil && len(leases) == 0 {
			return false, wire.Errorf(wire.ServiceNotFound, "service %s is not defined and has no registered backends", service)
		}
		changed := doc.Source != nil
		doc.Remove()
		return changed, nil
	})
	return doc.Revision, err
}

// listLeases reads a service's leases from the JetStream leader rather than from memory.
func (f *function) listLeases(ctx context.Context, service string) ([]store.Revision, error) {
	keys, err := f.leaseLog.Keys(ctx)
	if err != nil {
		return nil, err
	}
	var leases []store.Revision
	for _, key := range keys {
		if !strings.HasPrefix(key, service+".") {
			continue
		}
		rev, err := store.Read(ctx, f.leaseLog, key)
		if err != nil {
			return nil, err
		}
		if !rev.Absent() { // A deleted key stays in the listing for a moment.
			leases = append(leases, rev)
		}
	}
	return leases, nil
}

// register validates the optional claim of a register request, which states whether the caller may
// replace another holder of the backend's name, and grants the lease.
func (f *function) register(ctx context.Context, r *runtime.Request[wire.Register]) (any, error) {
	switch claim := r.Body.Claim; {
	case claim == "":
	case claim != wire.ClaimIfFree && claim != wire.ClaimTakeOver:
		return nil, wire.Invalid("claim", "claim must be %s or %s", wire.ClaimIfFree, wire.ClaimTakeOver)
	case !wire.ValidRequestID(r.Body.Lease):
		return nil, wire.Invalid("lease", "with claim, lease must be a token of your choice: 1 to 64 letters, digits, - and _")
	}
	return f.grant(ctx, r.IDs[0], r.IDs[1], r.Origin, r.Body, false)
}

// grant creates or updates the lease of backend name. Without r.Claim, r.Lease is the caller's
// current token, or empty to replace any existing lease. With r.Claim, r.Lease is a token chosen by
// the caller: ClaimTakeOver replaces another holder of the name, and ClaimIfFree fails if another
// holder has an unexpired lease. held is stored as [machine.Lease.Held].
func (f *function) grant(ctx context.Context, service, name string, from store.Origin, r wire.Register, held bool) (none wire.Lease, _ error) {
	ttl, err := machine.TTLOf(r.TTL)
	if err != nil {
		return none, err
	}
	if err := machine.CheckAddress("address", r.Address); err != nil {
		return none, err
	}
	if first, isRetry, err := f.leaseStore.Recall(from); err != nil {
		return none, err
	} else if isRetry { // Repeat the first reply, even if the service has changed since.
		return leaseReply(first), nil
	}
	// An unusable address, such as 0.0.0.0, is allowed only if the stored lease already has it.
	if err := machine.CheckReachable("address", r.Address); err != nil {
		if unchanged, readErr := f.matchesStoredLease(ctx, service+"."+name, r); readErr != nil || !unchanged {
			return none, cmp.Or(readErr, err)
		}
	}
	recordRevision, err := f.ensureLeaseSourceCached(ctx, service)
	if err != nil {
		return none, err
	}
	currentToken, newToken := r.Lease, f.NewID()
	if r.Claim != "" {
		currentToken, newToken = "", r.Lease
	}
	lease, err := f.updateLease(ctx, service, name, from, func(l *machine.Lease, expired bool) (bool, error) {
		if r.Claim == wire.ClaimIfFree && !expired && l.HeldByOther(r.Lease) {
			return false, wire.Errorf(wire.LeaseExpired, "the name %s is taken: another backend of %s holds it", name, service).With("taken", true)
		}
		if currentToken != "" && expired || !l.Register(currentToken, newToken, r.Address, ttl, time.Now()) {
			return false, l.ErrExpired(service, name, expired)
		}
		// remove spares the lease if Under is above the revision at which remove cleared the
		// record.
		l.Under, l.Held = recordRevision, held
		return true, nil
	})
	if err != nil {
		return none, err
	}
	// A concurrent remove may have cleared the service's record since ensureLeaseSourceCached, and
	// may have missed this lease. Define the service again in that case, so that the lease is not
	// left without a service.
	latestRevision, err := f.ensureLeaseSource(ctx, service)
	if err != nil || latestRevision == recordRevision {
		return lease, err
	}
	// The record has changed. Store its new revision in the lease, so that a retry of such a remove
	// spares this backend.
	_, err = f.leaseStore.Update(ctx, service+"."+name, store.Origin{}, func(l *machine.Lease, _ uint64) (bool, error) {
		if l.Lease != lease.Lease || l.Under >= latestRevision {
			return false, nil
		}
		l.Under = latestRevision
		return true, nil
	})
	return lease, err
}

// matchesStoredLease reports whether r has the token and address of the lease stored under key.
func (f *function) matchesStoredLease(ctx context.Context, key string, r wire.Register) (bool, error) {
	if r.Lease == "" {
		return false, nil
	}
	rev, err := store.Read(ctx, f.leaseLog, key)
	if err != nil || rev.Absent() {
		return false, err
	}
	l, err := machine.DecodeLease(rev.Value)
	return err == nil && l.Lease == r.Lease && l.Address == r.Address, nil //nolint:nilerr // a corrupt lease matches nothing
}

// ensureLeaseSourceCached is like ensureLeaseSource, but uses this process's in-memory copy of the
// record if that is current and lists at least manyLeases backends, because such a record is slow
// to read. The copy may lag, so the caller must call ensureLeaseSource after it has written the
// lease.
func (f *function) ensureLeaseSourceCached(ctx context.Context, service string) (uint64, error) {
	if s := f.recordView(service); s.kind() == wire.SourceLeases && f.staleness(wire.SourceLeases, time.Now()).Why == nil {
		if a := s.record.Value.Answer; a != nil && len(a.Backends) >= manyLeases {
			return s.record.Revision, nil
		}
	}
	return f.ensureLeaseSource(ctx, service)
}

// ensureLeaseSource defines the service with the source "leases" if it has no source yet, and
// returns the revision of its record. It fails if the service has another source.
func (f *function) ensureLeaseSource(ctx context.Context, service string) (uint64, error) {
	doc, err := f.records.Update(ctx, service, store.Origin{}, func(doc *machine.Record, _ uint64) (bool, error) {
		switch kind := doc.Source.Kind(); kind {
		case wire.SourceLeases:
			return false, nil
		case "":
			return f.setSource(doc, service, &wire.Source{Leases: &struct{}{}}, time.Now()), nil
		default:
			return false, wire.Invalid("", "service %s has source %s; define it with source leases before registering backends", service, kind)
		}
	})
	return doc.Revision, err
}

// heartbeat renews a lease.
func (f *function) heartbeat(ctx context.Context, r *runtime.Request[wire.Heartbeat]) (any, error) {
	service, name := r.IDs[0], r.IDs[1]
	if r.Body.Lease == "" {
		return nil, wire.Invalid("lease", "lease is required")
	}
	return f.updateLease(ctx, service, name, r.Origin, func(l *machine.Lease, expired bool) (bool, error) {
		if expired || !l.Renew(r.Body.Lease, time.Now()) {
			return false, l.ErrExpired(service, name, expired)
		}
		return true, nil
	})
}

// deregister ends a lease.
func (f *function) deregister(ctx context.Context, r *runtime.Request[wire.Heartbeat]) (any, error) {
	service, name := r.IDs[0], r.IDs[1]
	if r.Body.Lease == "" {
		return nil, wire.Invalid("lease", "lease is required")
	}
	_, err := f.updateLease(ctx, service, name, r.Origin, func(l *machine.Lease, expired bool) (bool, error) {
		if expired || !l.End(r.Body.Lease) {
			return false, l.ErrExpired(service, name, expired)
		}
		return true, nil
	})
	if err != nil {
		return nil, err
	}
	return wire.Deregistered{Service: service, Backend: name}, nil
}

// updateLease applies change to a backend's lease with compare-and-set. change returns whether it
// modified the lease. Its argument expired is true if the lease has expired but is still stored.
func (f *function) updateLease(ctx context.Context, service, name string, from store.Origin, change func(l *machine.Lease, expired bool) (bool, error)) (wire.Lease, error) {
	key := service + "." + name
	doc, err := f.leaseStore.Update(ctx, key, from, func(l *machine.Lease, revision uint64) (bool, error) {
		return change(l, f.isExpired(key, revision, time.Now()))
	})
	if err != nil {
		return wire.Lease{}, err
	}
	return leaseReply(doc), nil
}

// isExpired reports whether the lease at the given key and revision has expired, although the key
// still exists. It returns false if that revision is not in this process's in-memory copy of the
// leases. A lease expires only if a probe was stored at or after its deadline, so that a NATS
// outage expires no leases.
func (f *function) isExpired(key string, revision uint64, now time.Time) bool {
	l, ok := f.backends.Get(key)
	return ok && f.latestProbe.Load().Expired(toMachineItem(l), revision, now)
}

func leaseReply(l store.Result[*machine.Lease]) wire.Lease {
	return wire.Lease{Lease: l.Doc.Lease, TTL: l.Doc.TTL, ExpiresAt: l.Doc.ExpiresAt, Revision: l.Revision}
}
