package host

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/steer"
	"muster/runtime"
	"muster/wire"
)

// Options describe a [Replica].
type Options struct {
	Dial    func(...nats.Option) (*nats.Conn, error)
	Log     *slog.Logger
	Version string // SemVer
	// Hosted means that a node runs the replica. The node has verified the records and created the storage,
	// so the replica does neither, and the node reports its state.
	Hosted bool
	// Placement, if set, returns the node's current part in running the function.
	Placement func() steer.Placement
}

// Replica is one instance of a function, with its own connection.
type Replica struct {
	Metrics *prometheus.Registry

	*reporter
	service    *runtime.Service
	flushSpans func()
	opened     time.Time
}

// stopWithin is the time limit for a graceful shutdown.
const stopWithin = 22 * time.Second

// Open connects a replica, which the caller must close. It takes requests once Serve is called.
func Open(ctx context.Context, def *core.Function, o Options) (*Replica, error) {
	tracer, flushSpans, err := newTracer(ctx, def.Name, o.Version, o.Log)
	if err != nil && !o.Hosted { // the node has logged it
		return nil, err
	}
	bus, err := connect(def.Name, o, runtime.Options{Tracer: tracer, Placement: o.Placement})
	if err != nil {
		flushSpans()
		return nil, err
	}
	if !o.Hosted {
		if err := requestStorage(ctx, bus, def.Name); err != nil {
			flushSpans()
			return nil, errors.Join(err, closeBus(bus))
		}
	}
	h := newHost(def, bus, o.Log.With("function", def.Name))
	h.tracer, h.isHosted = tracer, o.Hosted
	if o.Placement != nil { // the request that starts a replica arrives before the first election
		h.preferred.Store(!o.Placement().Defers)
	}
	r := &Replica{Metrics: prometheus.NewRegistry(), reporter: newReporter(h, h.function(o.Version)), flushSpans: flushSpans, opened: time.Now()}
	r.Metrics.MustRegister(h.finished)
	r.Metrics.MustRegister(prometheus.NewGaugeFunc(
		prometheus.GaugeOpts{Name: "muster_timers", Help: "Timers that have not fired yet.", ConstLabels: prometheus.Labels{"function": def.Name}},
		func() float64 { return float64(h.timers.count()) },
	))
	return r, nil
}

func connect(function string, o Options, options runtime.Options) (*runtime.Bus, error) {
	options.Name, options.Dial, options.Log, options.Custom, options.Hosted = "muster function "+function, o.Dial, o.Log, true, o.Hosted
	return runtime.Connect(options)
}

func closeBus(bus *runtime.Bus) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return bus.Close(ctx)
}

// Close closes the connection.
func (r *Replica) Close() error {
	defer r.flushSpans()
	return closeBus(r.bus)
}

// Serve returns once the replica takes requests. Call [Replica.Run] next.
func (r *Replica) Serve(ctx context.Context) (err error) {
	var loading sync.WaitGroup
	loading.Go(func() { r.loadLevel(ctx) })

	if r.isHosted {
		r.readable.result.Store(&core.DecodeError{})
		seeding, cancel := context.WithTimeout(ctx, firstCheckWithin)
		defer cancel()
		if r.bus.Account().Use(seeding, r.function.Buckets[0]) == nil {
			r.loadSeed(seeding)
		}
	} else {
		r.checkOnce(ctx, firstCheckWithin)
	}

	loading.Wait()
	r.service, err = r.bus.Serve(context.WithoutCancel(ctx), r.function, r.Metrics)
	return err
}

// Run reports to the registry until ctx ends, and then finishes the requests in flight. It calls onReady
// after each report of a ready replica.
func (r *Replica) Run(ctx context.Context, onReady func()) error {
	r.run(ctx, onReady)
	r.log.Info("stopping", "within", stopWithin)
	stopping, cancel := context.WithTimeout(context.Background(), stopWithin)
	defer cancel()
	err := r.bus.Stop(stopping, r.service)
	r.scheduler.finish(stopping)
	if !r.isHosted {
		r.send(stopping, custom.Report{Stopped: true})
	}
	return err
}

// Service returns the running service.
func (r *Replica) Service() *runtime.Service { return r.service }

// PollBucket makes the replica check its bucket for changes now. It does not block.
func (r *Replica) PollBucket() { r.bucket.Poll() }

// PollStreams is like [Replica.PollBucket] for all streams that the replica uses.
func (r *Replica) PollStreams() { r.bus.Account().Poll() }

// Problems returns those of the replica's latest report. It has none during its first seconds, in which
// it is expected not to be ready.
func (r *Replica) Problems() []string {
	if report := r.latest.Load(); report != nil && time.Since(r.opened) > custom.ReportInterval {
		return report.Problems
	}
	return nil
}

// Subjects returns the subjects on which a replica of def takes requests.
func Subjects(def *core.Function) []string {
	public, _ := (&host{def: def}).ops()
	all := []string{wire.RequestSubjects(def.Name, "schema", 0)}
	for _, op := range public {
		all = append(all, wire.RequestSubjects(def.Name, op.Name, len(op.IDs)))
	}
	return all
}
