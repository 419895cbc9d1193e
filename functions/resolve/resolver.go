package resolve

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"muster/functions/resolve/dns"
	"muster/functions/resolve/machine"
	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

const (
	resolverTick  = 200 * time.Millisecond
	resolverAsks  = 256 // services that DNS is asked for at once
	resolverWrite = 2 * time.Second
	askLimit      = 8 * time.Second

	// A look goes through all leases and may store them all. So a service with many is not looked at for each that is heard.
	manyLeases   = 256
	restPerLease = 100 * time.Microsecond
	restMost     = 600 * time.Millisecond
)

// resolver is the replica that resolves, while it does: it carries out what [machine.Service.Look] says is to be done, and tells the service what
// became of it.
type resolver struct {
	*function
	dns   *dns.Client
	held  func() bool
	begun time.Time
	news  *runtime.News
	asks  chan struct{}
	done  chan outcome
	wg    sync.WaitGroup
	known map[string]machine.Service
	rests map[string]time.Time // until when, of services with many leases
}

// outcome is what became of something that was done for a service.
type outcome struct {
	service string
	take    func(machine.Service) machine.Service
}

// resolve works until ctx ends.
func (f *function) resolve(ctx context.Context, held func() bool) {
	r := &resolver{
		function: f, dns: dns.New(dns.Config{May: held}), held: held, begun: time.Now(), news: runtime.NewNews(),
		asks: make(chan struct{}, resolverAsks), done: make(chan outcome, resolverAsks), known: map[string]machine.Service{},
		rests: map[string]time.Time{},
	}
	f.news.Store(r.news)
	defer f.news.Store(nil)
	defer r.wg.Wait()
	tick := time.NewTicker(resolverTick)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
			return
		case o := <-r.done:
			if s, ok := r.known[o.service]; ok {
				r.apart(o.service, func() { r.known[o.service] = o.take(s) })
				r.apart(o.service, func() { r.look(ctx, o.service, time.Now()) }) // it may have changed meanwhile
			}
		case <-r.news.C:
			for _, service := range r.news.Take() {
				r.apart(service, func() { r.look(ctx, service, time.Now()) })
			}
		case now := <-tick.C:
			r.round(ctx, now)
		}
	}
}

// round looks at every service.
func (r *resolver) round(ctx context.Context, now time.Time) {
	if _, why := r.services.Doubt(now); why != nil {
		return // what is written on a doubtful view could be wrong
	}
	all := map[string]bool{}
	for _, service := range r.services.Groups() {
		all[service] = true
	}
	for _, service := range r.backends.Groups() {
		all[service] = true
	}
	for service := range r.known {
		all[service] = true
	}
	for service := range all {
		r.apart(service, func() { r.look(ctx, service, now) })
	}
}

// apart works on one service. If that panics the others are resolved all the same, and this one rests.
func (r *resolver) apart(service string, work func()) {
	if err := store.Try(func() error { work(); return nil }); err != nil {
		r.known[service] = r.panicked(service, r.known[service], err)
	}
}

func (r *resolver) panicked(service string, s machine.Service, cause error) machine.Service {
	r.Log.Error("service not resolved, it will be tried again", "service", service, "cause", cause)
	return s.Panicked(time.Now())
}

// look does what is due for one service. What it is then is kept before anything is done: so nothing is done twice.
func (r *resolver) look(ctx context.Context, service string, now time.Time) {
	if now.Before(r.rests[service]) { // a round comes back to it
		return
	}
	s := r.see(service)
	delete(r.rests, service)
	if n := len(s.leases); n >= manyLeases {
		r.rests[service] = now.Add(min(time.Duration(n)*restPerLease, restMost))
	}
	next, do := r.known[service].Look(machine.Sight{
		Seen: s.seen(), Doubt: r.doubt(s.kind(), now), Begun: r.begun, Held: r.held(), Free: len(r.asks) < cap(r.asks), Now: now,
	})
	r.known[service] = next
	if do.Gone {
		delete(r.known, service)
	}
	if do.Forget != 0 {
		r.wg.Go(func() { r.forget(ctx, service, do.Forget) })
	}
	if do.Ask != nil {
		r.asks <- struct{}{}
		r.wg.Go(func() {
			defer func() { <-r.asks }()
			r.ask(ctx, service, do.Ask)
		})
	}
	if do.Write != nil {
		r.wg.Go(func() { r.write(ctx, service, do.Write) })
	}
}

// tell has the loop take what became of something.
func (r *resolver) tell(ctx context.Context, service string, take func(machine.Service) machine.Service) {
	select {
	case r.done <- outcome{service, take}:
	case <-ctx.Done():
	}
}

// ask asks DNS.
func (r *resolver) ask(ctx context.Context, service string, q *machine.Question) {
	limited, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	result := r.dns.Ask(limited, q.Name, q.Servers)
	r.tell(ctx, service, func(s machine.Service) machine.Service {
		next, ok := s.Answered(q.Of, result, r.held(), rand.Float64(), time.Now())
		before, _ := s.Says()
		if now, backends := next.Says(); ok && now != before {
			r.Log.Info("service resolved otherwise", "service", service, "old", before, "new", now, "backends", backends, "reason", result.Reason)
		}
		return next
	})
}

// write stores an answer: the record, then the copy, then the confirmation.
func (r *resolver) write(ctx context.Context, service string, w *machine.Write) {
	var o machine.Stored
	failure := store.Try(func() error {
		o.Recorded = w.Record == nil || r.record(ctx, service, w)
		o.Copy = r.copy(ctx, service, w)
		o.Confirmed = w.Confirms && o.Recorded && r.confirm(ctx, service, w)
		return nil
	})
	r.tell(ctx, service, func(s machine.Service) machine.Service {
		if s = s.Stored(w, o); failure != nil {
			return r.panicked(service, s, failure)
		}
		return s
	})
}

// record notes a new answer with the service.
func (r *resolver) record(ctx context.Context, service string, w *machine.Write) bool {
	_, err := r.records.Update(ctx, service, store.Origin{}, func(doc *machine.Record, _ uint64) (bool, error) {
		if !r.held() { // one that goes on after a stop would write an old answer over a newer one
			return false, errNotHeld
		}
		return doc.Answered(w.Of, *w.Record), nil
	})
	if err != nil && ctx.Err() == nil && !errors.Is(err, errNotHeld) {
		r.Log.Warn("answer not recorded", "service", service, "cause", err)
	}
	return err == nil
}

var errNotHeld = errors.New("another replica resolves now")

// copy writes the expiring copy over the last one and returns its revision, 0 if it is not known. It names the revision it follows, so that
// a replica that resolved before, and does not know yet that it no longer does, overwrites nothing.
func (r *resolver) copy(ctx context.Context, service string, w *machine.Write) uint64 {
	ctx, cancel := context.WithTimeout(ctx, resolverWrite)
	defer cancel()
	follows, sure := w.Follows, w.Sure
	for range 2 {
		if !sure {
			rev, err := store.Read(ctx, r.copies, service)
			if err != nil {
				return 0
			}
			follows = rev.Revision
		}
		if !r.held() {
			return 0
		}
		rev, err := r.copies.Write(ctx, []store.Entry{{Key: service, Value: w.Copy(time.Now()), Follows: follows, TTL: wire.CopyTTL}})
		if err == nil {
			return rev
		}
		if _, lost := errors.AsType[*store.Conflict](err); !lost {
			return 0
		}
		sure = false
	}
	return 0
}

// confirm stores when a service's answer was last given. If it fails it is tried again, though the answer may hold for long.
func (r *resolver) confirm(ctx context.Context, service string, w *machine.Write) bool {
	if !r.held() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, resolverWrite)
	defer cancel()
	return r.Bus.Put(ctx, wire.BucketResolved, wire.ConfirmedKey(service), w.Confirmation(time.Now()), machine.ConfirmedKept) == nil
}

// forget removes the copy of a service that is no more. If it is another one than the last it stays: the service may have
// been defined again, and if not, the copy expires.
func (r *resolver) forget(ctx context.Context, service string, follows uint64) {
	ctx, cancel := context.WithTimeout(ctx, resolverWrite)
	defer cancel()
	gone := map[string][]string{wire.HeaderKVOperation: {wire.KVPurge}, wire.HeaderRollup: {wire.RollupSubject}}
	if _, err := r.copies.Write(ctx, []store.Entry{{Key: service, Header: gone, Follows: follows}}); err != nil && ctx.Err() == nil {
		r.Log.Debug("copy not removed", "service", service, "cause", err)
	}
	if rev, err := store.Read(ctx, r.copies, wire.ConfirmedKey(service)); err == nil && !rev.Absent() && r.held() {
		_, _ = store.PurgeAt(ctx, r.copies, rev.Key, rev.Revision) // else it expires
	}
}

// chair is the work of resolving, which one replica does: one that sees what there is, and so goes on where another ended.
func (f *function) chair(ctx context.Context) {
	for !f.sees() {
		select {
		case <-ctx.Done():
			return
		case <-time.After(20 * time.Millisecond):
		}
	}
	runtime.Chair{Log: f.copies, Key: wire.KeyResolver, Name: "resolver", Say: f.Log}.Hold(ctx, f.resolve)
}
