package hosting

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/ctxtime"
	"muster/internal/fn/host"
	"muster/internal/steer"
	"muster/wire"
)

// This file starts an instance's replica when there is work, and stops it when there is none.

// maxHeld limits the requests that wait for a replica to start. Further ones get no reply, and are retried.
const (
	maxHeld      = 4096
	maxHeldBytes = 64 << 20
)

// minLinger is how long a replica keeps running once it defers to another node. It outlasts the replica's
// last pull, because a trigger that is delivered to a stopped replica has to wait for its redelivery.
const minLinger = 7 * time.Second

// demand connects an instance's subscriptions and its node's observations to its replica.
type demand struct {
	wake         chan struct{}
	activeAt     atomic.Int64 // when the function last had work, in Unix nanoseconds
	isSubscribed atomic.Bool
	placed       atomic.Pointer[placement]

	// Only watchStreams uses these fields.
	placer  steer.Placer
	counted uint64 // the replica's requests at the last pass

	// Delivering a request may wait for the check of its schema, so readers of these two take no lock.
	replica atomic.Pointer[host.Replica] // nil while the instance is idle
	failure atomic.Pointer[string]       // of the latest attempt to start

	mu        sync.Mutex // keeps requests in order
	held      []heldRequest
	heldBytes int
}

type heldRequest struct {
	*nats.Msg
	arrived time.Time
}

func (d *demand) noteWork() {
	d.activeAt.Store(time.Now().UnixNano())
	signal(d.wake)
}

func (d *demand) receive(r heldRequest) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if replica := d.running(); replica != nil {
		replica.Service().Deliver(r.Msg, r.arrived)
	} else if len(d.held) < maxHeld && d.heldBytes < maxHeldBytes {
		d.held, d.heldBytes = append(d.held, r), d.heldBytes+len(r.Data)
		d.noteWork()
	}
}

// attach sets the replica, which may be nil, and gives it the requests that have waited.
func (d *demand) attach(r *host.Replica, failure error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	var message *string
	if failure != nil {
		message = new(messageOf(failure))
	}
	d.failure.Store(message)
	d.replica.Store(r)

	if r != nil {
		for _, request := range d.held {
			r.Service().Deliver(request.Msg, request.arrived)
		}
		d.held, d.heldBytes = nil, 0
	}
}

// running returns the replica, or nil while the instance is idle.
func (d *demand) running() *host.Replica { return d.replica.Load() }

func (d *demand) hasHeld() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.held) > 0
}

func (d *demand) problems() []string {
	if failure := d.failure.Load(); failure != nil {
		return []string{"its replica does not start: " + *failure}
	}
	if replica := d.running(); replica != nil {
		return replica.Problems()
	}
	return nil
}

func (i *instance) takesRequests() bool {
	return i.demand.isSubscribed.Load() && i.demand.failure.Load() == nil
}

func (i *instance) state() string {
	if i.demand.running() == nil {
		return wire.NodeIdle
	}
	return wire.NodeServing
}

// serveOnDemand returns once ctx has ended, and the work in flight is done.
func (i *instance) serveOnDemand(ctx context.Context) {
	var replicas sync.WaitGroup
	defer replicas.Wait()
	defer signal(i.function.wake)
	defer i.demand.isSubscribed.Store(false)
	leave, err := i.subscribe()
	for ; err != nil; leave, err = i.subscribe() {
		if i.demand.attach(nil, err); !ctxtime.Sleep(ctx, time.Second) {
			return
		}
	}
	leave = sync.OnceFunc(leave)
	defer leave()
	i.demand.isSubscribed.Store(true)

	// The first replica starts without work, to show that the version can become ready on this node.
	for {
		if ctx.Err() != nil {
			leave()
			if !i.demand.hasHeld() {
				return
			}
		}

		r, stop, err := i.startReplica(context.WithoutCancel(ctx), &replicas)
		i.demand.attach(r, err)
		if err != nil {
			if !ctxtime.Sleep(ctx, time.Second) {
				return
			}
			continue
		}

		idleFor := i.awaitIdle(ctx, r)
		if ctx.Err() != nil {
			leave()
			i.demand.attach(nil, nil)
			<-stop()
			return
		}

		i.demand.attach(nil, nil)
		stop()
		i.demand.awaitWork(ctx, idleFor)
	}
}

// awaitWork returns when a replica is needed, or ctx ends. A node that defers to another remembers that
// there was work, and checks it as soon as it stops deferring.
func (d *demand) awaitWork(ctx context.Context, idleFor time.Duration) {
	due := time.After(idleFor)
	hasWork := false
	for {
		p := d.placement()
		if d.hasHeld() || hasWork && !p.Defers {
			return
		}

		select {
		case <-ctx.Done():
			return
		case <-p.superseded:
		case <-d.wake:
			hasWork = true
		case <-due:
			hasWork = true
		}
	}
}

// startReplica returns a replica that takes requests. stop does not block; its result is closed once the
// replica takes no more.
func (i *instance) startReplica(ctx context.Context, running *sync.WaitGroup) (r *host.Replica, stop func() <-chan struct{}, err error) {
	options := i.options
	options.Placement = func() steer.Placement { return i.demand.placement().Placement }

	if r, err = host.Open(ctx, i.def, options); err != nil {
		return nil, nil, err
	} else if err = r.Serve(ctx); err != nil {
		_ = r.Close() // the first error says more
		return nil, nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	left, ended := make(chan struct{}), make(chan struct{})
	i.metrics.add(r.Metrics)
	running.Go(func() {
		defer close(ended)
		err := r.Run(ctx, func() {
			if !i.hasBeenReady.Swap(true) {
				signal(i.function.wake)
			}
		})
		if _ = r.Close(); err != nil { // its replies have been sent, or have timed out
			i.host.Log.Warn("a hosted function has not stopped cleanly", "function", i.name, "cause", err)
		}
		i.metrics.retire(r.Metrics)
		if i.state() == wire.NodeIdle {
			i.pool.StopIdle()
		}
	})
	running.Go(func() {
		defer close(left)
		select {
		case <-r.Service().Unsubscribed():
		case <-ended:
		}
	})
	return r, func() <-chan struct{} {
		cancel()
		return left
	}, nil
}

// awaitIdle returns when ctx ends, or with the time for which the replica is not needed.
func (i *instance) awaitIdle(ctx context.Context, r *host.Replica) time.Duration {
	d, after := &i.demand, i.host.IdleAfter
	d.noteWork()
	requests, neededAt := uint64(0), time.Now()
	for ctxtime.Sleep(ctx, after/10) {
		select {
		case <-d.wake: // from here on, it means work that the checks below may miss
		default:
		}

		if n := r.Service().Requests(); n != requests {
			requests, neededAt = n, time.Now()
			d.noteWork()
		}

		// The work in storage is no reason to keep a replica that defers to another node.
		if d.placement().Defers {
			linger := after
			if requests <= 1 && i.hasBeenReady.Load() { // the next request will hardly come here
				linger = min(after, minLinger)
			}
			if time.Since(neededAt) >= linger && !r.IsWorking() {
				return 0
			}
			continue
		}

		neededAt = time.Now()
		if time.Since(time.Unix(0, d.activeAt.Load())) < after {
			continue
		}
		if idleFor := r.IdleFor(ctx); idleFor > after/2 {
			return idleFor - min(after/10, time.Second) // a replica needs a moment to load its timers
		}
	}
	return 0
}
