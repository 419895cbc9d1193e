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

func (f *function) define(ctx context.Context, r *runtime.Request[wire.Source]) (any, error) {
	source := r.Body
	if err := machine.CheckSource(&source); err != nil {
		return nil, err
	}
	service, now, unusable := r.IDs[0], time.Now(), machine.CheckReach(&source)
	doc, err := f.records.Update(ctx, service, r.Origin, func(doc *machine.Record, _ uint64) (bool, error) {
		if unusable != nil && !doc.Has(&source) {
			return false, unusable
		}
		return f.source(doc, service, &source, now), nil
	})
	if err != nil {
		return nil, err
	}
	return wire.ServiceDefined{Service: service, Revision: doc.Revision}, nil
}

// source sets a service's source, and its answer where that is known: else the record would soon change once more, and an
// equal definition would not find the revision that the first one made.
func (f *function) source(doc *machine.Record, service string, s *wire.Source, now time.Time) (changed bool) {
	if !doc.Define(s, now) {
		return false
	}
	if s.Leases != nil && f.doubt(wire.SourceLeases, now).Why == nil {
		doc.Leased(itemsOf(f.backends.Group(service)), now)
	}
	return true
}

// remove forgets a service: its record first, so that nobody who registers meanwhile is forgotten without being told,
// then its leases. A retry goes on where its first attempt ended; whoever has registered in between stays.
func (f *function) remove(ctx context.Context, r *runtime.Request[struct{}]) (any, error) {
	service := r.IDs[0]
	removed, err := f.undefine(ctx, service, r.Origin)
	if err != nil {
		return nil, err
	}
	leased, err := f.leased(ctx, service)
	if err != nil {
		return nil, err
	}
	back := true // unless nobody has registered since
	_, err = f.records.Update(ctx, service, store.Origin{}, func(doc *machine.Record, _ uint64) (bool, error) {
		back = doc.Source != nil
		return false, nil
	})
	if err != nil && wire.AsError(err).Code != wire.CorruptRecord {
		return nil, err
	}
	for _, rev := range leased {
		if back && machine.RegisteredAfter(rev.Value, removed) {
			continue
		}
		if err := f.purge(ctx, rev); err != nil {
			return nil, err
		}
	}
	return wire.ServiceRemoved{Service: service}, nil
}

// purge removes a lease that was listed, though it be renewed since. A backend that registered anew meanwhile was told that it is
// registered: its lease stays.
func (f *function) purge(ctx context.Context, listed store.Revision) error {
	for rev := listed; ; {
		removed, err := store.PurgeAt(ctx, f.log, rev.Key, rev.Revision)
		if err != nil || removed {
			return err
		}
		if rev, err = store.Read(ctx, f.log, rev.Key); err != nil || rev.Absent() || !machine.SameLease(listed.Value, rev.Value) {
			return err
		}
	}
}

// undefine empties the record of a service that is there, be it by its leases alone. It returns the revision without a source;
// to a retry, that of its first attempt.
func (f *function) undefine(ctx context.Context, service string, from store.Origin) (uint64, error) {
	leased, err := f.leased(ctx, service)
	if err != nil {
		return 0, err
	}
	doc, err := f.records.Update(ctx, service, from, func(doc *machine.Record, _ uint64) (bool, error) {
		if doc.Source == nil && len(leased) == 0 {
			return false, wire.Errorf(wire.ServiceNotFound, "service %s is not defined and nobody has registered for it", service)
		}
		changed := doc.Source != nil
		doc.Remove()
		return changed, nil
	})
	return doc.Revision, err
}

// leased lists a service's leases, as the leader has them.
func (f *function) leased(ctx context.Context, service string) ([]store.Revision, error) {
	keys, err := f.log.Keys(ctx)
	if err != nil {
		return nil, err
	}
	var own []store.Revision
	for _, key := range keys {
		if !strings.HasPrefix(key, service+".") {
			continue
		}
		rev, err := store.Read(ctx, f.log, key)
		if err != nil {
			return nil, err
		}
		if !rev.Absent() { // what was removed is listed for a moment
			own = append(own, rev)
		}
	}
	return own, nil
}

func (f *function) register(ctx context.Context, r *runtime.Request[wire.Register]) (any, error) {
	switch claim := r.Body.Claim; {
	case claim == "":
	case claim != wire.ClaimIfFree && claim != wire.ClaimTakeOver:
		return nil, wire.Invalid("claim", "claim must be %s or %s", wire.ClaimIfFree, wire.ClaimTakeOver)
	case !wire.ValidRequestID(r.Body.Lease):
		return nil, wire.Invalid("lease", "with claim, lease must be a token of your choice: 1 to 64 letters, digits, - and _")
	}
	return f.grant(ctx, r.IDs[0], r.IDs[1], r.Origin, r.Body)
}

// grant begins a lease, or changes the one that there is.
func (f *function) grant(ctx context.Context, service, name string, from store.Origin, r wire.Register) (none wire.Lease, _ error) {
	ttl, err := machine.TTLOf(r.TTL)
	if err != nil {
		return none, err
	}
	if err := machine.CheckAddress("address", r.Address); err != nil {
		return none, err
	}
	if first, again, err := f.held.Recall(from); err != nil {
		return none, err
	} else if again { // whatever became of the service since
		return granted(first), nil
	}
	if err := machine.CheckReachable("address", r.Address); err != nil {
		if goesOn, readErr := f.goesOn(ctx, service+"."+name, r); readErr != nil || !goesOn {
			return none, cmp.Or(readErr, err)
		}
	}
	under, err := f.tookLeases(ctx, service)
	if err != nil {
		return none, err
	}
	current, fresh := r.Lease, f.NewID()
	if r.Claim != "" {
		current, fresh = "", r.Lease
	}
	got, err := f.lease(ctx, service, name, from, func(l *machine.Lease, over bool) (bool, error) {
		if r.Claim == wire.ClaimIfFree && !over && l.HeldByOther(r.Lease) {
			return false, wire.Errorf(wire.LeaseExpired, "the name %s is taken: another backend of %s holds it", name, service).With("taken", true)
		}
		if current != "" && over || !l.Register(current, fresh, r.Address, ttl, time.Now()) {
			return false, l.ErrExpired(service, name, over)
		}
		l.Under = under
		return true, nil
	})
	if err != nil {
		return none, err
	}
	// Again: a remove may have come in between, and seen either nothing to remove or this lease.
	now, err := f.takesLeases(ctx, service)
	if err != nil || now == under {
		return got, err
	}
	// A retry of that remove is to know that this backend came after it.
	_, err = f.held.Update(ctx, service+"."+name, store.Origin{}, func(l *machine.Lease, _ uint64) (bool, error) {
		if l.Lease != got.Lease || l.Under >= now {
			return false, nil
		}
		l.Under = now
		return true, nil
	})
	return got, err
}

// goesOn tells whether a registration keeps the lease and the address that it has.
func (f *function) goesOn(ctx context.Context, key string, r wire.Register) (bool, error) {
	if r.Lease == "" {
		return false, nil
	}
	rev, err := store.Read(ctx, f.log, key)
	if err != nil || rev.Absent() {
		return false, err
	}
	l, err := machine.DecodeLease(rev.Value)
	return err == nil && l.Lease == r.Lease && l.Address == r.Address, nil //nolint:nilerr // one that cannot be read goes on with nothing
}

// tookLeases is takesLeases for who asks again afterwards. A record with many backends takes long to read, so what is seen of it is believed.
func (f *function) tookLeases(ctx context.Context, service string) (uint64, error) {
	if s := f.seeRecord(service); s.kind() == wire.SourceLeases && f.doubt(wire.SourceLeases, time.Now()).Why == nil {
		if a := s.record.Value.Answer; a != nil && len(a.Backends) >= manyLeases {
			return s.record.Revision, nil
		}
	}
	return f.takesLeases(ctx, service)
}

// takesLeases makes sure that there is a record which says that the service's backends register, and returns its revision.
func (f *function) takesLeases(ctx context.Context, service string) (uint64, error) {
	doc, err := f.records.Update(ctx, service, store.Origin{}, func(doc *machine.Record, _ uint64) (bool, error) {
		switch kind := doc.Source.Kind(); kind {
		case wire.SourceLeases:
			return false, nil
		case "":
			return f.source(doc, service, &wire.Source{Leases: &struct{}{}}, time.Now()), nil
		default:
			return false, wire.Invalid("", "service %s has its backends from %s; define it as leases before any registers", service, kind)
		}
	})
	return doc.Revision, err
}

func (f *function) heartbeat(ctx context.Context, r *runtime.Request[wire.Heartbeat]) (any, error) {
	service, name := r.IDs[0], r.IDs[1]
	if r.Body.Lease == "" {
		return nil, wire.Invalid("lease", "lease is required")
	}
	return f.lease(ctx, service, name, r.Origin, func(l *machine.Lease, over bool) (bool, error) {
		if over || !l.Renew(r.Body.Lease, time.Now()) {
			return false, l.ErrExpired(service, name, over)
		}
		return true, nil
	})
}

func (f *function) deregister(ctx context.Context, r *runtime.Request[wire.Heartbeat]) (any, error) {
	service, name := r.IDs[0], r.IDs[1]
	if r.Body.Lease == "" {
		return nil, wire.Invalid("lease", "lease is required")
	}
	_, err := f.lease(ctx, service, name, r.Origin, func(l *machine.Lease, over bool) (bool, error) {
		if over || !l.End(r.Body.Lease) {
			return false, l.ErrExpired(service, name, over)
		}
		return true, nil
	})
	if err != nil {
		return nil, err
	}
	return wire.Deregistered{Service: service, Backend: name}, nil
}

// lease changes a lease. over tells that its time is over although it is still stored.
func (f *function) lease(ctx context.Context, service, name string, from store.Origin, change func(l *machine.Lease, over bool) (bool, error)) (wire.Lease, error) {
	key := service + "." + name
	doc, err := f.held.Update(ctx, key, from, func(l *machine.Lease, revision uint64) (bool, error) {
		return change(l, f.isOver(key, revision, time.Now()))
	})
	if err != nil {
		return wire.Lease{}, err
	}
	return granted(doc), nil
}

// isOver tells whether a lease that is stored at a revision is over although its key is still there.
func (f *function) isOver(key string, revision uint64, now time.Time) bool {
	l, seen := f.backends.Get(key)
	return seen && f.open.Load().IsOver(itemOf(l), revision, now)
}

func granted(l store.Result[*machine.Lease]) wire.Lease {
	return wire.Lease{Lease: l.Doc.Lease, TTL: l.Doc.TTL, ExpiresAt: l.Doc.ExpiresAt, Revision: l.Revision}
}
