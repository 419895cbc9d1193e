package hosting

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/fn/host"
	"muster/wire"
)

// This file keeps an instance in its function's queue group, whether or not it has a replica. The group
// therefore never lacks a member, even just after another node has died.
//
// NATS gives a request to a random subscription. The node that should get the requests subscribes many
// times, so that few of them start a replica elsewhere.

const (
	attractWeight    = 64  // further subscriptions to each subject
	maxAttracting    = 600 // for all subjects of a function
	attractQueueSize = 4 * maxHeld
	drainTimeout     = 2 * time.Second
)

// standby is the connection that receives an instance's requests.
type standby struct {
	*instance
	nc       *nats.Conn
	subjects []string
}

// subscribe joins the queue group. leave returns once every request has been received.
func (i *instance) subscribe() (leave func(), err error) {
	closed := make(chan struct{})
	nc, err := i.options.Dial(
		nats.Name("muster function "+i.name+" (standby)"),
		nats.MaxReconnects(-1),
		nats.ReconnectWait(100*time.Millisecond),
		nats.DrainTimeout(drainTimeout),
		nats.ClosedHandler(func(*nats.Conn) { close(closed) }),
	)
	if err != nil {
		return nil, err
	}

	s := standby{instance: i, nc: nc, subjects: host.Subjects(i.def)}
	if err := s.join(); err != nil {
		nc.Close()
		return nil, err
	}

	ctx, cancel := context.WithCancel(context.Background())
	var following sync.WaitGroup
	following.Go(func() { s.followPlacement(ctx) })

	return func() {
		cancel()
		following.Wait()
		if nc.Drain() != nil {
			nc.Close()
		}
		<-closed
	}, nil
}

func (s standby) join() error {
	for _, subject := range s.subjects {
		if _, err := s.nc.QueueSubscribe(subject, wire.QueueGroup(s.name), s.receive); err != nil {
			return err
		}
	}
	return s.nc.Flush()
}

// receive dates a request, because a replica that starts after this process was suspended cannot know
// that the request is old.
func (s standby) receive(m *nats.Msg) {
	sent := s.host.bus.Account().Link().Pulse.Sent(time.Now())
	s.demand.receive(heldRequest{m, sent})
}

// followPlacement attracts requests whenever the placement says so, until ctx ends.
func (s standby) followPlacement(ctx context.Context) {
	for s.awaitAttracts(ctx, true) {
		release := s.attract()
		s.awaitAttracts(ctx, false)
		release()
	}
}

// awaitAttracts returns false if ctx ends first.
func (s standby) awaitAttracts(ctx context.Context, want bool) bool {
	for ctx.Err() == nil {
		p := s.demand.placement()
		if p.Attracts == want {
			return true
		}
		select {
		case <-ctx.Done():
		case <-p.superseded:
		}
	}
	return false
}

// attract adds the further subscriptions. They share a channel, because each handler would need a
// goroutine. release removes them, and returns once their requests have been received.
func (s standby) attract() (release func()) {
	queue := make(chan *nats.Msg, attractQueueSize) // nil marks its end
	var receiving sync.WaitGroup
	receiving.Go(func() {
		for m := <-queue; m != nil; m = <-queue {
			s.receive(m)
		}
	})

	var subs []*nats.Subscription
	for _, subject := range slices.Repeat(s.subjects, min(attractWeight, maxAttracting/len(s.subjects))) {
		sub, err := s.nc.ChanQueueSubscribe(subject, wire.QueueGroup(s.name), queue)
		if err != nil {
			break // the connection is closed
		}
		subs = append(subs, sub)
	}

	return func() {
		for _, sub := range subs {
			_ = sub.Drain() // fails only if the connection is closed
		}
		_ = s.nc.Flush() // fails only if the connection is lost, and its requests with it

		queue <- nil
		receiving.Wait()
	}
}
