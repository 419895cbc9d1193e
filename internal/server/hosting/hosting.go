// Package hosting runs the deployed functions on one node. Start with [New].
//
// The node follows the records of package deployment. For each version that it must verify or serve it has
// an instance, which owns the guest's processes and a NATS user. An instance runs a replica only while the
// function has work. Otherwise it costs one connection, whose subscriptions start the replica again.
// In a cluster, normally only the node that leads the function's bucket runs a replica.
//
// Replicas hold no state, so starting and stopping them can delay work, but never lose or repeat it.
package hosting

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/functions/file"
	"muster/functions/registry"
	"muster/functions/secret"
	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/deployment"
	"muster/internal/fn/fetch"
	"muster/internal/release"
	"muster/internal/seal"
	"muster/internal/server/role"
	"muster/runtime"
	"muster/runtime/index"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Cluster is the NATS server in this process, and its peers. Package node has the documentation of the
// methods, and [Alone] implements them for a server without users.
type Cluster interface {
	Name() string
	Host(functions map[string]custom.Grants)
	CheckSubjects(function string, g custom.Grants) error
	Login(function string, g custom.Grants) (dial func(...nats.Option) (*nats.Conn, error), logout func(), err error)
	LocalStreams(withConsumers bool) (*server.JSInfo, error)
	ServeQueries(answer func(deployment.Query) deployment.Answer) error
	Ask(ctx context.Context, q deployment.Query) []deployment.Answer
}

// Config configures a host.
type Config struct {
	Cluster
	Dir string    // for copies of the modules and their machine code, which can be deleted at any time
	Key *seal.Key // opens the values of secrets; may be nil
	Log *slog.Logger
	// IdleAfter is how long a replica keeps running without work. The default is 15 s.
	IdleAfter time.Duration
}

// Host hosts the functions of one node. It implements [deployment.Nodes] and [prometheus.Collector].
type Host struct {
	Config
	bus      *runtime.Bus
	records  *store.Store[*deployment.Record]
	readFile func(ctx context.Context, digest string, limit int, to io.Writer) error
	secrets  fetch.Secrets
	budget   nodeBudget

	changed chan struct{} // the bucket may have a new revision
	loads   chan struct{} // limits the live versions that are loaded at once
	synced  chan struct{} // is closed once the records have been read
	stop    context.CancelFunc
	tasks   sync.WaitGroup
	peers   atomic.Pointer[peers]

	mu        sync.Mutex
	functions map[string]*function
	revision  uint64 // the highest that has been read
}

// New returns a host that does nothing until [Host.Start] is called.
func New(c Config) *Host {
	if c.IdleAfter == 0 {
		c.IdleAfter = 15 * time.Second
	}
	return &Host{
		Config: c, functions: map[string]*function{}, stop: func() {}, budget: newNodeBudget(),
		changed: make(chan struct{}, 1), loads: make(chan struct{}, 4), synced: make(chan struct{}),
	}
}

// Start begins to follow the records through bus, on which the built-in functions are served.
func (h *Host) Start(bus *runtime.Bus) error {
	h.bus, h.records = bus, runtime.Store(bus.Bucket(spec.Deployments), registry.DeploymentCodec)
	h.readFile, h.secrets = file.Reader(file.Deps{Bus: bus}), secret.Newest(secret.Deps{Bus: bus, Key: h.Key})
	var ctx context.Context
	ctx, h.stop = context.WithCancel(context.Background())
	h.tasks.Go(func() { h.follow(ctx) })
	h.tasks.Go(func() { h.watchStreams(ctx) })
	return h.ServeQueries(h.answer)
}

// WaitLoaded returns once each live version takes requests or has failed to load, or when ctx ends.
func (h *Host) WaitLoaded(ctx context.Context) {
	select {
	case <-h.synced:
	case <-ctx.Done():
	}
	for slices.ContainsFunc(h.all(), (*function).isLoading) && ctxtime.Sleep(ctx, 20*time.Millisecond) {
	}
}

// Stop stops all functions. The result is closed once they have finished their work in flight.
func (h *Host) Stop() <-chan struct{} {
	h.stop()
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		h.tasks.Wait()
	}()
	return stopped
}

func (h *Host) all() []*function {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Values(h.functions))
}

func signal(wake chan struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

const pollInterval = 500 * time.Millisecond

// follow passes each changed record to its function, until ctx ends.
func (h *Host) follow(ctx context.Context) {
	bucket, markSynced := h.bus.Bucket(spec.Deployments), sync.OnceFunc(func() { close(h.synced) })
	var mu sync.Mutex // a pass may outlive its Sync
	changes := map[string]wire.Revision{}
	records := index.New(bucket, func(r wire.Revision) {
		mu.Lock()
		defer mu.Unlock()
		changes[r.Key] = r
	})
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	var seen index.Extent
	for isDue := true; ; {
		if polled, err := bucket.LastExtent(); err == nil && (isDue || polled.Last != seen.Last || polled.Era != seen.Era) {
			if isDue = records.Sync(ctx) != nil; !isDue {
				mu.Lock()
				read := changes
				seen, changes = polled, map[string]wire.Revision{}
				mu.Unlock()
				h.apply(ctx, read)
				markSynced()
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-h.changed:
			isDue = true
		case <-tick.C:
		}
	}
}

// apply opens the functions' subjects before any of their replicas can report that it is ready.
func (h *Host) apply(ctx context.Context, changes map[string]wire.Revision) {
	var changed []*function
	h.mu.Lock()
	for name, r := range changes {
		if h.revision = max(h.revision, r.Revision); custom.CheckName(name) != nil {
			continue
		}
		f := h.functions[name]
		if f == nil {
			f = newFunction(h, name)
			h.functions[name] = f
			h.tasks.Go(func() { f.run(ctx) })
		}
		f.store(r)
		changed = append(changed, f)
	}
	h.mu.Unlock()
	deployed := map[string]custom.Grants{}
	for _, f := range h.all() {
		if record := f.current().record; record.IsDeployed() {
			deployed[f.name] = deployment.Access(record.Grants)
		}
	}
	h.Host(deployed)
	for _, f := range changed {
		signal(f.wake)
	}
}

// CheckGrants implements [deployment.Nodes].
func (h *Host) CheckGrants(function string, g wire.FunctionGrants) error {
	asRole := func(name string, g wire.FunctionGrants) role.Role {
		return role.Role{Kind: role.Function, Names: []string{name}, Grants: deployment.Access(g)}
	}
	r := asRole(function, g)
	if err := role.CheckGrants(r.Grants); err != nil {
		return err
	}
	for _, other := range h.all() {
		if err := r.CheckOverlap(asRole(other.name, other.current().record.Grants)); err != nil {
			return err
		}
	}
	return h.CheckSubjects(function, r.Grants)
}

func (h *Host) answer(q deployment.Query) deployment.Answer {
	a := deployment.Answer{Node: h.Name(), Level: release.Current, Functions: map[string]deployment.NodeState{}}
	if q.Claims {
		a.Claims = h.answerPeer(q)
	}

	for _, name := range q.Functions {
		h.mu.Lock()
		f := h.functions[name]
		if q.Revision > h.revision {
			signal(h.changed)
		}
		h.mu.Unlock()
		switch {
		case f == nil:
		case q.Logs != nil:
			a.Lines = f.log.after(q.Logs.After[a.Node], a.Node)
		default:
			a.Functions[name] = f.state()
		}
	}
	return a
}
