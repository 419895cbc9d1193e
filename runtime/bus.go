package runtime

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"muster/runtime/kv"
	"muster/runtime/link"
	"muster/runtime/queue"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/runtime/watch"
)

// Options are what a process on the bus chooses.
type Options struct {
	Name     string // of the connection, as operators see it in `nats server report connections`
	Dial     func(...nats.Option) (*nats.Conn, error)
	Replicas int    // of buckets that are made here
	Build    string // tells this program from other releases, in the characters of SemVer's build metadata; "" for nothing
	Log      *slog.Logger
	Tracer   spec.Tracer // nil: no spans are made
	Version  string      // SemVer that all services of this program report; "" for each function's own, plus Build

	// MaxFileStore is the servers' max_file_store in bytes. If it is 0, it is measured on a
	// standalone server and stays unknown on a cluster.
	MaxFileStore int64
}

// Bus is one process's connection to NATS, with the buckets it uses. It is made before there is a server, and follows
// servers, buckets and permissions as they come and go.
type Bus struct {
	id      string // of this replica
	account *kv.Account
	link    *link.Link
	build   string
	version string
	tracer  spec.Tracer
	late    lateAnswers

	servedMu sync.Mutex
	served   map[string]*Service // that take triggers, by function
	durables []func()            // of workers: have them looked at
	strays   sync.Once           // one function of a process looks for them
	reports  sync.Once           // the first function of a replica starts its health reports
}

// Connect makes a Bus. It does not wait for the server and fails only on options that can never work.
func Connect(o Options) (*Bus, error) {
	b := &Bus{id: nuid.Next(), build: o.Build, version: o.Version, tracer: o.Tracer, served: map[string]*Service{}}
	l := link.New(o.Log, b.changed)
	b.link, b.account = l, kv.NewAccount(l, o.Replicas)
	b.account.SetMaxFileStore(o.MaxFileStore)
	if err := l.Dial(o.Name, o.Dial); err != nil {
		return nil, err
	}
	return b, nil
}

// Over makes a Bus of a connection that stays its owner's, for Follow and Ask alone.
func Over(nc *nats.Conn) (*Bus, error) {
	l, err := link.Over(nc)
	if err != nil {
		return nil, err
	}
	return &Bus{link: l, account: kv.NewAccount(l, 0)}, nil
}

// Conn is the connection itself, for what package runtime does not wrap.
func (b *Bus) Conn() *nats.Conn { return b.link.NC }

// Link is another number whenever the link comes or goes, 0 before there was any.
func (b *Bus) Link() uint64 { return b.link.Changes.Load() }

// MaxValue is the size of the largest record, reply or error: what the server takes, less room for headers.
func (b *Bus) MaxValue() int { return b.link.MaxValue() }

// Bucket follows a bucket and makes it if it is absent and may be made. The same bucket is returned every time.
func (b *Bus) Bucket(spec BucketSpec) *Bucket { return b.account.Bucket(spec) }

// Stream follows a stream and makes it if it is absent and may be made. The same one is returned every time.
func (b *Bus) Stream(spec StreamSpec) *Stream { return b.account.Stream(spec) }

// Close ends the connection after what was published has left, within the time ctx gives.
func (b *Bus) Close(ctx context.Context) error { return b.link.Close(ctx) }

// Follow is [watch.Follow].
func (b *Bus) Follow(ctx context.Context, bucket, key string, see func(Sight)) {
	watch.Follow(ctx, b.link, bucket, key, see)
}

// FollowAll is [watch.All].
func (b *Bus) FollowAll(ctx context.Context, bucket string, see func(store.Revision)) {
	watch.All(ctx, b.link, bucket, see)
}

// Last is [watch.Last].
func (b *Bus) Last(ctx context.Context, bucket, key string) (store.Revision, error) {
	return watch.Last(ctx, b.link, bucket, key)
}

// Put is [link.Link.Put].
func (b *Bus) Put(ctx context.Context, bucket, key string, value []byte, ttl time.Duration) error {
	return b.link.Put(ctx, bucket, key, value, ttl)
}

// PutAfter is [link.Link.PutAfter].
func (b *Bus) PutAfter(ctx context.Context, bucket, key string, value []byte, ttl time.Duration, last *uint64) (overwritten bool, err error) {
	return b.link.PutAfter(ctx, bucket, key, value, ttl, last)
}

// changed has everything looked at once the link has come or gone.
func (b *Bus) changed(connected bool) {
	b.account.Look()
	b.servedMu.Lock()
	for _, s := range b.served {
		s.queue.Look()
	}
	for _, look := range b.durables {
		look()
	}
	b.servedMu.Unlock()
	if connected {
		b.sendLate()
	}
}

// takes notes who takes the triggers of a function.
func (b *Bus) takes(s *Service) {
	b.servedMu.Lock()
	defer b.servedMu.Unlock()
	b.served[s.fn.Name] = s
}

// service is who does; nil for nobody yet.
func (b *Bus) service(function string) *Service {
	b.servedMu.Lock()
	defer b.servedMu.Unlock()
	return b.served[function]
}

// looks notes how a durable is looked at.
func (b *Bus) looks(look func()) {
	b.servedMu.Lock()
	defer b.servedMu.Unlock()
	b.durables = append(b.durables, look)
}

// triggersOf checks that the triggers of a function are taken.
func (b *Bus) triggersOf(function string) Check {
	s := b.service(function)
	if s == nil {
		return Check{Name: "triggers " + function, Detail: "not served yet"}
	}
	return s.queue.Check()
}

// Work runs a worker until ctx ends, and then gives back what it has in hand. It counts the steps that panic.
func (b *Bus) Work(ctx context.Context, w Worker, panics *atomic.Uint64) {
	worker := queue.NewWorker(b.link, b.Bucket(w.Bucket), w, panics)
	b.looks(worker.Durable.Look)
	worker.Run(ctx)
}
