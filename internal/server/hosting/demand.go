package hosting

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/ctxtime"
	"muster/internal/fn/host"
	"muster/wire"
)

// This file starts an instance's replica when there is work, and stops it when there is none.
//
// The instance stays in the function's queue group with subscriptions of its own, and hands their requests
// to the replica. The group therefore never lacks a member on this node.

// maxHeld limits the requests that wait for a replica to start. Further ones get no reply, and are retried.
const (
	maxHeld      = 4096
	maxHeldBytes = 64 << 20
)

// demand connects an instance's subscriptions and its node's observations to its replica.
type demand struct {
	wake         chan struct{}
	activeAt     atomic.Int64 // when the function last had work, in Unix nanoseconds
	isSubscribed atomic.Bool

	mu        sync.Mutex
	replica   *host.Replica // nil while the instance is idle
	held      []heldRequest
	heldBytes int
	failure   error // of the latest attempt to start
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
	if d.replica != nil {
		d.replica.Service().Deliver(r.Msg, r.arrived)
	} else if len(d.held) < maxHeld && d.heldBytes < maxHeldBytes {
		d.held, d.heldBytes = append(d.held, r), d.heldBytes+len(r.Data)
		d.noteWork()
	}
}

// attach sets the replica, which may be nil, and gives it the requests that have waited.
func (d *demand) attach(r *host.Replica, failure error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.replica, d.failure = r, failure; r != nil {
		for _, request := range d.held {
			r.Service().Deliver(request.Msg, request.arrived)
		}
		d.held, d.heldBytes = nil, 0
	}
}

func (d *demand) hasHeld() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.held) > 0
}

func (d *demand) problems() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.failure != nil {
		return []string{"its replica does not start: " + messageOf(d.failure)}
	} else if d.replica != nil {
		return d.replica.Problems()
	}
	return nil
}

func (i *instance) takesRequests() bool {
	i.demand.mu.Lock()
	defer i.demand.mu.Unlock()
	return i.demand.isSubscribed.Load() && i.demand.failure == nil
}

func (i *instance) state() string {
	i.demand.mu.Lock()
	defer i.demand.mu.Unlock()
	if i.demand.replica == nil {
		return wire.NodeIdle
	}
	return wire.NodeServing
}

// subscribe joins the queue group. leave returns once every request has been received.
func (i *instance) subscribe() (leave func(), err error) {
	closed := make(chan struct{})
	nc, err := i.options.Dial(nats.Name("muster function "+i.name+" (standby)"), nats.MaxReconnects(-1), nats.ReconnectWait(100*time.Millisecond),
		nats.DrainTimeout(2*time.Second), nats.ClosedHandler(func(*nats.Conn) { close(closed) }))
	if err != nil {
		return nil, err
	}
	// A replica that starts after this process was suspended cannot know that its requests are old.
	stalls := &i.host.bus.Account().Link().Pulse
	for _, subject := range host.Subjects(i.def) {
		if err == nil {
			_, err = nc.QueueSubscribe(subject, wire.QueueGroup(i.name), func(m *nats.Msg) { i.demand.receive(heldRequest{m, stalls.Sent(time.Now())}) })
		}
	}
	if err == nil {
		err = nc.Flush()
	}
	if err != nil {
		nc.Close()
		return nil, err
	}
	return func() {
		if nc.Drain() != nil {
			nc.Close()
		}
		<-closed
	}, nil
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
	for idleFor := time.Duration(0); ; {
		select {
		case <-ctx.Done():
			if leave(); !i.demand.hasHeld() {
				return
			}
		case <-i.demand.wake:
		case <-time.After(idleFor):
		}
		r, stop, err := i.startReplica(context.WithoutCancel(ctx), &replicas)
		if i.demand.attach(r, err); err != nil {
			if idleFor = 0; !ctxtime.Sleep(ctx, time.Second) {
				return
			}
			continue
		}
		if idleFor = i.awaitIdle(ctx, r); ctx.Err() != nil {
			leave()
		}
		i.demand.attach(nil, nil)
		if left := stop(); ctx.Err() != nil {
			<-left
			return
		}
	}
}

// startReplica returns a replica that takes requests. stop does not block; its result is closed once the
// replica takes no more.
func (i *instance) startReplica(ctx context.Context, running *sync.WaitGroup) (r *host.Replica, stop func() <-chan struct{}, err error) {
	if r, err = host.Open(ctx, i.def, i.options); err != nil {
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
	for requests := uint64(0); ctxtime.Sleep(ctx, after/10); {
		select {
		case <-d.wake: // from here on, it means work that the checks below may miss
		default:
		}
		if n := r.Service().Requests(); n != requests {
			requests = n
			d.noteWork()
		}
		if time.Since(time.Unix(0, d.activeAt.Load())) < after {
			continue
		} else if idleFor := r.IdleFor(ctx); idleFor > after/2 {
			return idleFor - min(after/10, time.Second) // a replica needs a moment to load its timers
		}
	}
	return 0
}
