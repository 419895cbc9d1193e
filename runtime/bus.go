package runtime

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"muster/internal/health"
	"muster/internal/release"
	"muster/internal/steer"
	"muster/runtime/kv"
	"muster/runtime/link"
	"muster/runtime/queue"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/runtime/watch"
	"muster/wire"
)

// Options configure a [Bus], the process's connection to NATS.
type Options struct {
	Name     string                                   // connection name, shown by `nats server report connections`
	Dial     func(...nats.Option) (*nats.Conn, error) // opens the connection; see [URL]
	Replicas int                                      // JetStream replica count for the buckets that this process creates
	Build    string                                   // optional SemVer build metadata that identifies this binary
	Log      *slog.Logger
	Tracer   spec.Tracer // nil disables tracing
	Version  string      // SemVer reported by all services; "" means each function's version plus Build

	// MaxFileStore is the servers' max_file_store in bytes. If it is 0, the Bus determines the
	// limit itself on a standalone server, and treats it as unknown on a cluster.
	MaxFileStore int64

	// Custom means that the process serves a custom function, whose streams and consumers the
	// registry creates.
	Custom bool

	// Hosted means that the process has many buses, one for each custom function that it hosts, and that its
	// NATS server does not limit subscriptions.
	Hosted bool

	// Placement, if set, returns the node's current part in running a hosted function. It must not block.
	Placement func() steer.Placement

	// Disk, if set, returns the state of the disk of the NATS server in this process, for the
	// replica's health report.
	Disk func() health.Disk

	// Router, if set, is the NATS server in this process, which is one of a cluster.
	Router steer.Router

	// Admit, if set, is called before each request for an op that changes state or is private, and
	// rejects it by returning an error. It must not block.
	Admit func(in *spec.Inbound) error
	// Observe, if set, is called with the reply or the failure of each request or trigger for an op that
	// readers may not call, before that is delivered. It may block unless the op is hot.
	Observe func(ctx context.Context, function string, op *Op, in *spec.Inbound, reply any, failure *wire.Error)
}

// Bus is a process's connection to NATS, together with the buckets and streams that the process uses
// and the functions that it serves. A Bus can be created before any server is reachable. It
// reconnects by itself, and keeps checking whether each bucket and stream exists and may be used.
type Bus struct {
	id       string // random id of this replica
	account  *kv.Account
	link     *link.Link
	build    string
	version  string
	tracer   spec.Tracer
	disk     func() health.Disk // nil unless NATS runs in this process
	router   steer.Router       // nil unless NATS runs in this process, in a cluster
	admit    func(*spec.Inbound) error
	observe  func(context.Context, string, *Op, *spec.Inbound, any, *wire.Error)
	deferred deferredReplies    // replies waiting for a reconnect
	budget   subscriptionBudget // limits the extra subscriptions of all functions

	level release.Gate

	serviceLinks serviceLinks
	inboxes      sharedInboxes // for the replies to forwarded requests

	servedMu     sync.Mutex          // guards served and refreshers
	served       map[string]*Service // by function name; only functions that accept triggers
	refreshers   []func()            // each makes one worker (see Work) recheck its JetStream consumer
	scanAssigned atomic.Bool         // one function has been picked to also dead-letter the triggers that match no function
	reportsOnce  sync.Once           // the first function served also starts serving the replica's health report
}

// Connect returns a Bus that connects in the background. It does not wait for a server, and fails
// only if the options are invalid.
func Connect(o Options) (*Bus, error) {
	b := &Bus{id: nuid.Next(), build: o.Build, version: o.Version, tracer: o.Tracer, disk: o.Disk, router: o.Router, admit: o.Admit, observe: o.Observe, served: map[string]*Service{}}
	l := link.New(o.Log, b.connectionChanged)
	l.Custom = o.Custom
	if o.Placement != nil {
		l.Placement = o.Placement
	}
	b.link, b.account = l, kv.NewAccount(l, o.Replicas)
	b.budget.link, b.budget.dial, b.budget.name = l, o.Dial, o.Name+" (limit check)"
	b.budget.isHosted = o.Hosted
	b.account.SetMaxFileStore(o.MaxFileStore)
	if err := l.Dial(o.Name, o.Dial); err != nil {
		return nil, err
	}
	return b, nil
}

// Over wraps an existing connection, which the caller continues to own. The resulting Bus supports
// only [Bus.Follow] and [Bus.Ask].
func Over(nc *nats.Conn) (*Bus, error) {
	l, err := link.Over(nc)
	if err != nil {
		return nil, err
	}
	return &Bus{link: l, account: kv.NewAccount(l, 0)}, nil
}

// Conn returns the underlying NATS connection. A Bus that serves many ops receives some of their
// requests on further connections.
func (b *Bus) Conn() *nats.Conn { return b.link.NC }

// Dial opens another connection with the Bus's servers and credentials, which the caller must close.
// purpose is added to the connection's name.
func (b *Bus) Dial(purpose string, options ...nats.Option) (*nats.Conn, error) {
	if b.budget.dial == nil { // see Over
		return nil, nats.ErrNoServers
	}
	return b.budget.dial(append([]nats.Option{nats.Name(b.link.NC.Opts.Name + " (" + purpose + ")")}, options...)...)
}

// Link returns a counter that increases on every connect and disconnect. It is 0 until the first
// connect.
func (b *Bus) Link() uint64 { return b.link.Changes.Load() }

// MaxValue returns the size limit in bytes for a stored value, reply or error: the server's maximum
// payload minus a reserve for headers.
func (b *Bus) MaxValue() int { return b.link.MaxValue() }

// Bucket returns the handle on a key-value bucket and starts monitoring the bucket. A missing
// bucket is created if spec and the NATS user's permissions allow it. Repeated calls return the
// same handle.
func (b *Bus) Bucket(spec BucketSpec) *Bucket { return b.account.Bucket(spec) }

// Stream is like [Bus.Bucket] for a JetStream stream.
func (b *Bus) Stream(spec StreamSpec) *Stream { return b.account.Stream(spec) }

// Close flushes published messages and closes all connections. It stops waiting when ctx is done.
func (b *Bus) Close(ctx context.Context) error {
	var errs []error
	for _, l := range slices.Backward(b.links()) { // closing the first would drop the others
		errs = append(errs, l.Close(ctx))
	}
	return errors.Join(errs...)
}

// Follow watches one key until ctx is done. It calls observe with the current revision at the
// start, after each change and after each reconnect, and with an error when the key becomes
// unreadable. See [watch.Follow].
func (b *Bus) Follow(ctx context.Context, bucket, key string, observe func(Observation)) {
	watch.Follow(ctx, b.link, bucket, key, observe)
}

// FollowAll calls observe with each new revision in a bucket until ctx is done. Revisions written
// while disconnected may be missed. See [watch.All].
func (b *Bus) FollowAll(ctx context.Context, bucket string, observe func(store.Revision)) {
	watch.All(ctx, b.link, bucket, observe)
}

// Last reads the latest revision of a key. See [watch.Last].
func (b *Bus) Last(ctx context.Context, bucket, key string) (store.Revision, error) {
	return watch.Last(ctx, b.link, bucket, key)
}

// Put writes a key unconditionally, with an optional TTL. See [link.Link.Put].
func (b *Bus) Put(ctx context.Context, bucket, key string, value []byte, ttl time.Duration) error {
	return b.link.Put(ctx, bucket, key, value, ttl)
}

// PutAfter is like [Bus.Put], but also reports whether the key was at a revision other than *last,
// the caller's previous write. It writes the value in either case, and stores the new revision in
// *last. See [link.Link.PutAfter].
func (b *Bus) PutAfter(ctx context.Context, bucket, key string, value []byte, ttl time.Duration, last *uint64) (overwritten bool, err error) {
	return b.link.PutAfter(ctx, bucket, key, value, ttl, last)
}

// connectionChanged is called on every connect and disconnect. It schedules a recheck of all
// buckets, streams and consumers, and after a connect sends the deferred replies.
func (b *Bus) connectionChanged(connected bool) {
	b.account.Poll()
	b.servedMu.Lock()
	for _, s := range b.served {
		for _, q := range s.queues {
			q.Poll()
		}
	}
	for _, refresh := range b.refreshers {
		refresh()
	}
	b.servedMu.Unlock()
	if connected {
		b.sendDeferred()
	}
	b.followFirstLink(connected)
}

// register records s as the service that handles its function's triggers.
func (b *Bus) register(s *Service) {
	b.servedMu.Lock()
	defer b.servedMu.Unlock()
	b.served[s.fn.Name] = s
}

// service returns the registered service of a function, or nil if there is none yet.
func (b *Bus) service(function string) *Service {
	b.servedMu.Lock()
	defer b.servedMu.Unlock()
	return b.served[function]
}

// checkTriggers returns the readiness checks for a function's trigger consumers.
func (b *Bus) checkTriggers(function string) (checks []Check) {
	s := b.service(function)
	if s == nil {
		return []Check{{Name: "triggers " + function, Detail: "not served yet"}}
	}
	for _, q := range s.queues {
		checks = append(checks, q.Check())
	}
	return checks
}

// Work runs w, a reconcile loop over the records of a bucket, until ctx is done. A shared JetStream
// consumer assigns each record to one replica. When ctx is done, Work hands its unfinished records
// back to that consumer. Each call of w.Step that panics increments panics.
func (b *Bus) Work(ctx context.Context, w Worker, panics *atomic.Uint64) {
	worker := queue.NewWorker(b.link, b.Bucket(w.Bucket), w, panics)
	b.servedMu.Lock()
	b.refreshers = append(b.refreshers, worker.Durable.Poll)
	b.servedMu.Unlock()
	worker.Run(ctx)
}
