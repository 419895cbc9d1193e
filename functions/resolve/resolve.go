// Package resolve tells which backends serve a service now, and never lets "cannot tell" look like "there are none".
//
// Roles: a service's record says where its backends come from; backends register and hold leases, or stand in the DNS; one
// replica, which holds the chair, asks DNS for the whole deployment, follows the leases, and writes what it finds, to the
// record when it changes and always anew to an expiring copy; every replica answers lookups from what it sees of the
// buckets, without waiting for anything; a caller's Watch follows the copy.
//
// What always holds: an answer is right, or says that it is stale and how old it is. A copy that nobody renews is gone. A
// lease that is over shows nowhere, a late heartbeat does not bring it back, and who was replaced can remove nothing. What
// makes progress: a chair that is not renewed is taken by another replica; a view that falls silent is read again. The gap:
// a registration shows on other replicas once they have heard of it, usually within milliseconds.
//
// The decisions are pure and stand in package machine; this one sees, asks and writes.
package resolve

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"muster/functions/resolve/machine"
	"muster/functions/resolve/zone"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Version is the version of the function on the bus.
const Version = "1.0.0"

// Deps are what the function needs to run. A Function made of none tells what it is but cannot serve.
type Deps struct {
	Bus   *runtime.Bus
	NewID func() string // makes lease tokens
	Log   *slog.Logger
	DNS   *zone.Server // answers queries from what this replica sees; nil for none
}

type function struct {
	Deps
	started time.Time
	news    atomic.Pointer[runtime.News] // services about which something was heard; nil while another replica resolves

	services *runtime.Mirror[*machine.Record]
	backends *runtime.Mirror[*machine.Lease]
	copied   *runtime.Mirror[*machine.Copied]
	records  *store.Store[*machine.Record]
	held     *store.Store[*machine.Lease]
	log      store.Log // of the leases
	copies   store.Log

	confirmed  sync.Map                     // *confirmed by service
	open       atomic.Pointer[machine.Told] // when leases were open; nil: nothing was heard of it
	judgements runtime.Recent[*judgement]
	spelled    spellings
}

// New makes the function.
func New(deps Deps) runtime.Function {
	f := &function{Deps: deps, started: time.Now()}
	if deps.Bus != nil {
		f.services = runtime.NewMirror(deps.Bus, runtime.Services, machine.DecodeRecord, f.heard, nil)
		f.backends = runtime.NewMirror(deps.Bus, runtime.Backends, machine.DecodeLease, f.heard, nil)
		f.backends.Own(f.hearOpen)
		f.copied = runtime.NewMirror(deps.Bus, runtime.Resolved, machine.DecodeCopied, nil, f.exists)
		f.copied.Own(f.hearConfirmed)
		f.records = runtime.Store(deps.Bus.Bucket(runtime.Services), codec)
		f.held = runtime.Store(deps.Bus.Bucket(runtime.Backends), leases)
		f.log, f.copies = deps.Bus.Bucket(runtime.Backends), deps.Bus.Bucket(runtime.Resolved)
	}
	service, backend := []string{"service"}, []string{"service", "backend"}
	writes := []wire.Code{wire.RequestIDReused, wire.CorruptRecord, wire.Contended}
	return runtime.Function{
		Name: wire.Resolve, Version: Version, Description: "which backends serve a service now",
		Buckets: []runtime.Use{
			{Bucket: runtime.Services, Writes: true, Mirror: true}, {Bucket: runtime.Backends, Writes: true, Mirror: true},
			{Bucket: runtime.Resolved, Writes: true, Mirror: true, Log: true, Shown: true},
		},
		Tasks: []func(context.Context){f.services.Run, f.backends.Run, f.copied.Run, f.chair, f.lasts, f.answerDNS},
		Ready: f.ready, Glance: glance,
		Ops: []runtime.Op{
			runtime.NewHotOp[wire.Lookup, wire.Answer](runtime.Op{
				Name: "lookup", IDs: service, Codes: []wire.Code{wire.ServiceNotFound, wire.NotResolvedYet, wire.TooStale, wire.CorruptRecord},
				Description: "the backends of a service, and how sure that is",
				Command:     command([]string{"max_age"}, "web"),
			}, f.lookup),
			runtime.NewOp[wire.Source, wire.ServiceDefined](runtime.Op{
				Name: "define", IDs: service, Changes: true, Codes: writes, Description: "says where the backends of a service come from",
				Command: command([]string{"dns", "static", "leases"}, "web --static w1=10.0.0.5:8080", "mgs --dns name=_mgs._tcp.rack.internal", "web --leases"),
			}, f.define),
			runtime.NewOp[struct{}, wire.ServiceRemoved](runtime.Op{
				Name: "remove", IDs: service, Changes: true, Codes: append(writes, wire.ServiceNotFound),
				Description: "forgets a service and its leases",
			}, f.remove),
			runtime.NewOp[wire.Register, wire.Lease](runtime.Op{
				Name: "register", IDs: backend, Changes: true, Codes: append(writes, wire.LeaseExpired),
				Description: "adds a backend for as long as its lease is renewed",
				Command:     command([]string{"address", "ttl", "lease", "claim"}, "web w1 --address 10.0.0.5:8080 --ttl 30s"),
			}, f.register),
			runtime.NewOp[wire.Heartbeat, wire.Lease](runtime.Op{
				Name: "heartbeat", IDs: backend, Changes: true, Codes: append(writes, wire.LeaseExpired), Description: "renews a lease",
				Command: command([]string{"lease"}, "web w1 --lease TOKEN"),
			}, f.heartbeat),
			runtime.NewOp[wire.Heartbeat, wire.Deregistered](runtime.Op{
				Name: "deregister", IDs: backend, Changes: true, Codes: append(writes, wire.LeaseExpired), Description: "ends a lease",
				Command: command([]string{"lease"}, "web w1 --lease TOKEN"),
			}, f.deregister),
			runtime.NewOp[wire.Announce, wire.Announced](runtime.Op{
				Name: "announce", IDs: []string{"hive", "service", "agent"}, Changes: true, Added: true, Codes: append(writes, wire.LeaseExpired),
				Description: "begins, renews or ends the lease of a hive's agent",
				Command:     command([]string{"address", "ttl", "end"}, "h1 web atlas --address 10.0.0.5:8080", "h1 web atlas --end"),
			}, f.announce),
			runtime.NewOp[wire.Page, wire.Services](runtime.Op{
				Name: "services", Description: "all services, in pages", Command: spec.Command{Lists: "service"},
			}, f.list),
		},
	}
}

// ready is a line of /readyz: whether this replica sees what it answers from.
func (f *function) ready() []runtime.Check {
	c := runtime.Check{Name: "view of services and backends", OK: true}
	if !f.sees() {
		c.OK, c.Detail = false, "not read yet"
	}
	return []runtime.Check{c}
}

// sees tells whether this replica has ever read what it answers from.
func (f *function) sees() bool {
	return f.services.Synced() && f.backends.Synced() && f.copied.Synced()
}

// heard takes that something about a service was heard.
func (f *function) heard(service string) {
	f.spell(service)
	if news := f.news.Load(); news != nil {
		news.Add(service)
	}
}

// exists tells whether there is a service, as far as is seen. The last answer of one that was removed is for nobody.
func (f *function) exists(service string) bool {
	s := f.see(service)
	return s.there() || !f.services.Synced()
}

// doubt tells whether what is seen of a kind of source may not be so any more.
func (f *function) doubt(kind string, now time.Time) (d machine.Doubt) {
	take := func(since time.Time, why error) {
		if why == nil || d.Why != nil && !since.Before(d.Since) {
			return
		}
		d = machine.Doubt{Why: why, Since: since, Never: since.IsZero()}
	}
	take(f.services.Doubt(now))
	defer func() {
		if d.Never {
			d.Since = f.started
		}
	}()
	switch kind {
	case wire.SourceDNS:
		take(f.copied.Doubt(now))
	case wire.SourceLeases, "":
		take(f.backends.Doubt(now))
	}
	return d
}

// sight is what is seen of a service, and how sure that is.
func (f *function) sight(service string, now time.Time) (view, machine.Doubt) {
	s := f.see(service)
	d := f.doubt(s.kind(), now)
	if d.Why == nil { // what was seen may be of a doubt that has just ended
		s = f.see(service)
	}
	return s, d
}

func (f *function) answerDNS(ctx context.Context) {
	if f.DNS != nil {
		f.DNS.Serve(ctx, f.inAnyCase, f.Log)
	}
}

func (f *function) lookup(ctx context.Context, r *runtime.Request[wire.Lookup], answer func(any, error)) {
	maxAge := time.Duration(-1)
	if r.Body.MaxAge != "" {
		d, err := time.ParseDuration(r.Body.MaxAge)
		if err != nil || d < 0 {
			answer(nil, wire.Invalid("max_age", "max_age must be a Go duration in quotes that is not negative, as in \"5s\""))
			return
		}
		maxAge = d
	}
	now := time.Now()
	s, d := f.sight(r.IDs[0], now)
	if s.there() {
		f.reply(s, d, now, maxAge, answer)
		return
	}
	f.lookUnseen(ctx, s, d, now, maxAge, answer)
}

// reply answers a lookup from what is seen.
func (f *function) reply(s view, d machine.Doubt, now time.Time, maxAge time.Duration, answer func(any, error)) {
	a, err := f.judged(s, d, now)
	if err == nil && maxAge >= 0 {
		err = a.Within(maxAge)
	}
	if err != nil {
		answer(nil, err)
		return
	}
	answer(a, nil)
}

// lookUnseen answers for a service that is not seen here: another replica may have taken its definition a moment ago. The
// leader knows.
func (f *function) lookUnseen(ctx context.Context, s view, d machine.Doubt, now time.Time, maxAge time.Duration, answer func(any, error)) {
	f.records.ViewThen(ctx, s.service, func(doc store.Result[*machine.Record], err error) {
		switch {
		case err != nil:
			answer(nil, err)
			return
		case d.Why != nil && doc.Doc.Source == nil:
			answer(nil, wire.Errorf(wire.Unavailable, "service %s is not seen, but leases cannot be seen now", s.service).
				With("reason", reasonOf(d.Why)).Because(d.Why))
			return
		case doc.Revision != 0:
			s.record = &runtime.Item[*machine.Record]{Key: s.service, Value: doc.Doc, Revision: doc.Revision}
		}
		s.leases = f.backends.Group(s.service)
		f.reply(s, d, now, maxAge, answer)
	})
}

// reasonOf is the reason of Unavailable that an error stands for.
func reasonOf(err error) any {
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Details["reason"] != nil {
		return e.Details["reason"]
	}
	return wire.JetStreamUnavailable
}
