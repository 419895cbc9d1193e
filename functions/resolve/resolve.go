// Package resolve implements service discovery: it tells clients which backends currently serve a
// service. If it cannot find out, it returns an error or a stale answer, never an empty list. Start
// with [New], which lists the operations. The decision logic is in package machine; this package
// does the I/O.
//
// A service's record names the source of its backends: a static list, DNS SRV records, or leases
// that backends register and renew. The resolver queries DNS for the whole deployment and watches
// the leases. It saves a service's answer in the record whenever the answer changes. It also
// periodically writes the answer to an expiring key, the published answer, which clients can watch.
// Every replica serves lookups from in-memory copies of the key-value buckets.
//
// Guarantees:
//
//   - An answer is either correct or marked as stale, with its age.
//   - A published answer expires if no replica rewrites it.
//   - An expired lease appears in no answer, and a late heartbeat does not revive it.
//   - If a new backend registers under an old one's name, the old one cannot remove the new lease.
//   - Another replica becomes the resolver if the resolver stops renewing its leadership.
//   - A replica reloads a bucket if its watch stops delivering.
//
// A registration becomes visible on other replicas only when their watches deliver it, which
// usually takes milliseconds.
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

// Version is the version that the function advertises as a NATS micro service.
const Version = "1.0.0"

// Deps holds the dependencies of the resolve function. With the zero value, [New] returns a
// function that can describe itself (for schemas, permissions and commands) but cannot serve
// requests.
type Deps struct {
	Bus   *runtime.Bus
	NewID func() string // generates lease tokens
	Log   *slog.Logger
	DNS   *zone.Server // serves this replica's answers over DNS; nil to disable
	// Wanted and Reported are the buckets of the hives' declarations and reports. If they are not
	// nil, a hive may announce only the services that its declaration names.
	Wanted, Reported store.Log
}

// function is the state of service discovery on one replica.
type function struct {
	Deps
	started time.Time

	// changed queues the names of changed services for the resolver loop. It is non-nil only while
	// this replica is the resolver.
	changed atomic.Pointer[runtime.ChangeSet]

	// In-memory copies of the buckets, kept current by watches. They are not JetStream mirrors.
	services  *runtime.Mirror[*machine.Record]
	backends  *runtime.Mirror[*machine.Lease]
	published *runtime.Mirror[*machine.Published] // from the bucket runtime.Resolved

	records      *store.Store[*machine.Record] // compare-and-set updates of service records
	leaseStore   *store.Store[*machine.Lease]  // compare-and-set updates of leases
	leaseLog     store.Log                     // raw access to the bucket of leases
	publishedLog store.Log                     // raw access to the bucket of published answers

	// confirmations maps a service name to a *machine.Confirmed, the time at which DNS last
	// returned the answer in the service's record.
	confirmations sync.Map
	// latestProbe is the last probe that this replica has observed, or nil; see lease_expiry.go.
	latestProbe atomic.Pointer[machine.LatestProbe]

	answerCache runtime.Recent[*cachedAnswer] // recently computed answers
	caseIndex   caseIndex                     // finds services regardless of letter case, for DNS
}

// New returns the resolve function: its operations, buckets and background tasks.
func New(deps Deps) runtime.Function {
	f := &function{Deps: deps, started: time.Now()}
	if deps.Bus != nil {
		// The internal keys of the buckets hold the probes and the DNS confirmations.
		f.services = runtime.NewMirror(deps.Bus, runtime.Services, machine.DecodeRecord, f.onChange, nil)
		f.backends = runtime.NewMirror(deps.Bus, runtime.Backends, machine.DecodeLease, f.onChange, nil)
		f.backends.OnInternalKey(f.onProbe)
		f.published = runtime.NewMirror(deps.Bus, runtime.Resolved, machine.DecodePublished, nil, f.mayExist)
		f.published.OnInternalKey(f.onConfirmation)
		f.records = runtime.Store(deps.Bus.Bucket(runtime.Services), recordCodec)
		f.leaseStore = runtime.Store(deps.Bus.Bucket(runtime.Backends), leaseCodec)
		f.leaseLog, f.publishedLog = deps.Bus.Bucket(runtime.Backends), deps.Bus.Bucket(runtime.Resolved)
	}
	service, backend := []string{"service"}, []string{"service", "backend"}
	writeCodes := []wire.Code{wire.RequestIDReused, wire.CorruptRecord, wire.Contended}
	return runtime.Function{
		Name: wire.Resolve, Version: Version, Description: "service discovery: which backends currently serve a service",
		Buckets: []runtime.Use{
			{Bucket: runtime.Services, Writes: true, Mirror: true}, {Bucket: runtime.Backends, Writes: true, Mirror: true},
			{Bucket: runtime.Resolved, Writes: true, Mirror: true, Log: true, Shown: true},
		},
		Tasks: []func(context.Context){f.services.Run, f.backends.Run, f.published.Run, f.campaign, f.runLeaseExpiry, f.serveDNS},
		Ready: f.ready, Glance: statusSummary,
		Ops: []runtime.Op{
			runtime.NewHotOp[wire.Lookup, wire.Answer](runtime.Op{
				Name: "lookup", IDs: service, Codes: []wire.Code{wire.ServiceNotFound, wire.NotResolvedYet, wire.TooStale, wire.CorruptRecord},
				Description: "returns the backends of a service, and whether that list is fresh or stale",
				Command:     command([]string{"max_age"}, "web"),
			}, f.lookup),
			runtime.NewOp[wire.Source, wire.ServiceDefined](runtime.Op{
				Name: "define", IDs: service, Changes: true, Codes: writeCodes, Description: "sets the source of a service's backends: DNS, a static list or leases",
				Command: command([]string{"dns", "static", "leases"}, "web --static w1=10.0.0.5:8080", "mgs --dns name=_mgs._tcp.rack.internal", "web --leases"),
			}, f.define),
			runtime.NewOp[struct{}, wire.ServiceRemoved](runtime.Op{
				Name: "remove", IDs: service, Changes: true, Codes: append(writeCodes, wire.ServiceNotFound),
				Description: "removes a service and its leases",
			}, f.remove),
			runtime.NewOp[wire.Register, wire.Lease](runtime.Op{
				Name: "register", IDs: backend, Changes: true, Codes: append(writeCodes, wire.LeaseExpired),
				Description: "adds a backend for as long as its lease is renewed",
				Command:     command([]string{"address", "ttl", "lease", "claim"}, "web w1 --address 10.0.0.5:8080 --ttl 30s"),
			}, f.register),
			runtime.NewOp[wire.Heartbeat, wire.Lease](runtime.Op{
				Name: "heartbeat", IDs: backend, Changes: true, Codes: append(writeCodes, wire.LeaseExpired), Description: "renews a lease",
				Command: command([]string{"lease"}, "web w1 --lease TOKEN"),
			}, f.heartbeat),
			runtime.NewOp[wire.Heartbeat, wire.Deregistered](runtime.Op{
				Name: "deregister", IDs: backend, Changes: true, Codes: append(writeCodes, wire.LeaseExpired), Description: "ends a lease",
				Command: command([]string{"lease"}, "web w1 --lease TOKEN"),
			}, f.deregister),
			runtime.NewOp[wire.Announce, wire.Announced](runtime.Op{
				Name: "announce", IDs: []string{"hive", "service", "agent"}, Changes: true, Added: true, Codes: append(writeCodes, wire.LeaseExpired),
				Description: "creates, renews or ends the backend lease of an agent on a hive",
				Command:     command([]string{"address", "ttl", "end"}, "h1 web atlas --address 10.0.0.5:8080", "h1 web atlas --end"),
			}, f.announce),
			runtime.NewOp[wire.Page, wire.Services](runtime.Op{
				Name: "services", Description: "lists all services, one page at a time", Command: spec.Command{Lists: "service"},
			}, f.list),
		},
	}
}

// ready returns the function's /readyz check, which passes once the buckets have been loaded.
func (f *function) ready() []runtime.Check {
	c := runtime.Check{Name: "service and backend cache", OK: true}
	if !f.isSynced() {
		c.OK, c.Detail = false, "not loaded yet"
	}
	return []runtime.Check{c}
}

// isSynced reports whether each of the three buckets has been read completely at least once.
func (f *function) isSynced() bool {
	return f.services.Synced() && f.backends.Synced() && f.published.Synced()
}

// onChange is called when the record or a lease of a service has changed.
func (f *function) onChange(service string) {
	f.updateCaseIndex(service)
	if changed := f.changed.Load(); changed != nil {
		changed.Add(service)
	}
}

// mayExist reports whether the service exists or the records are not loaded yet. When a published
// answer expires, its in-memory copy is retained only if mayExist is true.
func (f *function) mayExist(service string) bool {
	return f.currentView(service).exists() || !f.services.Synced()
}

// staleness reports whether the in-memory buckets that are needed for a service with the given kind
// of source may be out of date. If several buckets are affected, it returns the oldest problem.
// Kind "" is a service without a known source, which could have leases.
func (f *function) staleness(kind string, now time.Time) (d machine.Staleness) {
	consider := func(since time.Time, cause error) {
		if cause == nil || d.Why != nil && !since.Before(d.Since) {
			return
		}
		d = machine.Staleness{Why: cause, Since: since, Never: since.IsZero()}
	}
	consider(f.services.Stale(now))
	switch kind {
	case wire.SourceDNS:
		consider(f.published.Stale(now))
	case wire.SourceLeases, "":
		consider(f.backends.Stale(now))
	}
	if d.Never {
		d.Since = f.started
	}
	return d
}

// observe returns this replica's view of a service, and whether the view may be out of date.
func (f *function) observe(service string, now time.Time) (view, machine.Staleness) {
	s := f.currentView(service)
	d := f.staleness(s.kind(), now)
	if d.Why == nil { // A reload may have finished after s was read, so s may predate it. Read it again.
		s = f.currentView(service)
	}
	return s, d
}

func (f *function) serveDNS(ctx context.Context) {
	if f.DNS != nil {
		f.DNS.Serve(ctx, f.lookupIgnoringCase, f.Log)
	}
}

// lookup handles the lookup operation. It must not block, and calls respond exactly once.
func (f *function) lookup(ctx context.Context, r *runtime.Request[wire.Lookup], respond func(any, error)) {
	maxAge := time.Duration(-1) // negative means no limit
	if r.Body.MaxAge != "" {
		d, err := time.ParseDuration(r.Body.MaxAge)
		if err != nil || d < 0 {
			respond(nil, wire.Invalid("max_age", "max_age must be a non-negative Go duration string, as in \"5s\""))
			return
		}
		maxAge = d
	}
	now := time.Now()
	s, d := f.observe(r.IDs[0], now)
	if s.exists() {
		f.reply(s, d, now, maxAge, respond)
		return
	}
	f.lookupUncached(ctx, s, d, now, maxAge, respond)
}

// reply responds to a lookup with the answer computed from view s.
func (f *function) reply(s view, d machine.Staleness, now time.Time, maxAge time.Duration, respond func(any, error)) {
	a, err := f.answerFor(s, d, now)
	if err == nil && maxAge >= 0 {
		err = a.Within(maxAge) // fails if the answer is older than maxAge
	}
	if err != nil {
		respond(nil, err)
		return
	}
	respond(a, nil)
}

// lookupUncached handles a lookup for a service that is not in this replica's memory. Another
// replica may have just defined the service, so it reads the record from the JetStream leader.
func (f *function) lookupUncached(ctx context.Context, s view, d machine.Staleness, now time.Time, maxAge time.Duration, respond func(any, error)) {
	f.records.ViewThen(ctx, s.service, func(doc store.Result[*machine.Record], err error) {
		switch {
		case err != nil:
			respond(nil, err)
			return
		case d.Why != nil && doc.Doc.Source == nil: // a nil Source means that the service is not defined
			respond(nil, wire.Errorf(wire.Unavailable, "service %s is not defined, and its leases cannot be read at the moment", s.service).
				With("reason", unavailableReason(d.Why)).Because(d.Why))
			return
		case doc.Revision != 0:
			s.record = &runtime.Item[*machine.Record]{Key: s.service, Value: doc.Doc, Revision: doc.Revision}
		}
		s.leases = f.backends.Group(s.service)
		f.reply(s, d, now, maxAge, respond)
	})
}

// unavailableReason returns the "reason" detail for an Unavailable error that was caused by err.
func unavailableReason(err error) any {
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Details["reason"] != nil {
		return e.Details["reason"]
	}
	return wire.JetStreamUnavailable
}
