package runtime

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/nats-io/nats.go"

	"muster/runtime/link"
)

// This file spreads a process's micro services over NATS connections. A replica must work with a
// max_subscriptions of 200, which counts for each connection, and all built-in functions together need
// about that many. A further connection only receives requests and sends their replies. Its handlers use
// the first one, so it stays disconnected while that is, and other replicas get the requests.

const (
	// microSubscriptions is the number of subscriptions that a micro service holds in addition to its
	// endpoints: PING, INFO and STATS, each for all services, for the service name and for the
	// instance.
	microSubscriptions = 9

	// serviceSubscriptionsPerLink leaves the first connection room for its watches, scans and inboxes.
	serviceSubscriptionsPerLink = 110
)

// serviceLinks holds the connections that a Bus has opened besides its first.
type serviceLinks struct {
	mu      sync.Mutex
	further []*link.Link
	held    int // subscriptions of the services on the newest connection
}

// subscriptionsOf returns the number of subscriptions of fn's micro service.
func subscriptionsOf(fn *Function) int { return microSubscriptions + len(fn.Ops) }

// links returns all connections of b, oldest first.
func (b *Bus) links() []*link.Link {
	b.serviceLinks.mu.Lock()
	defer b.serviceLinks.mu.Unlock()
	return slices.Concat([]*link.Link{b.link}, b.serviceLinks.further)
}

// linkFor returns the connection for fn's micro service. It opens one if the newest has no room.
func (b *Bus) linkFor(fn *Function) (*link.Link, error) {
	if b.disk != nil { // the server is Muster's own, whose limit is high
		return b.link, nil
	}

	needed := subscriptionsOf(fn)
	links := b.links()
	newest := links[len(links)-1]
	if b.serviceLinks.reserve(needed) {
		return newest, nil
	}

	number := len(links) + 1
	l := link.New(b.link.Log.With("connection", number), func(connected bool) {
		if connected {
			b.sendDeferred()
		}
	})
	wasConnected := newest.NC.IsConnected()
	if err := l.Dial(fmt.Sprintf("%s (%d)", b.link.NC.Opts.Name, number), b.dialFurther); err != nil {
		return nil, err
	}

	// Released replicas needed only one connection, so the server may allow no more.
	if wasConnected && !l.NC.IsConnected() {
		b.link.Log.Warn("cannot open another NATS connection, so this replica may exceed a low max_subscriptions; check max_connections", "function", fn.Name)
		return newest, l.Close(b.link.Closing)
	}

	b.serviceLinks.add(l, needed)
	return l, nil
}

// dialFurther opens a connection that connects and reconnects only while the first is connected.
func (b *Bus) dialFurther(options ...nats.Option) (*nats.Conn, error) {
	afterFirst := func(o *nats.Options) error {
		dialer := o.CustomDialer
		if dialer == nil {
			dialer = &net.Dialer{Timeout: o.Timeout}
		}
		o.CustomDialer = furtherDialer{first: b.link.NC, dialer: dialer}
		return nil
	}
	return b.budget.dial(append(options, afterFirst)...)
}

type furtherDialer struct {
	first  *nats.Conn
	dialer nats.CustomDialer
}

func (d furtherDialer) Dial(network, address string) (net.Conn, error) {
	if !d.first.IsConnected() {
		return nil, errors.New("the first connection is not connected")
	}
	return d.dialer.Dial(network, address)
}

// followFirstLink drops the further connections when the first is lost, and ends their wait for the next
// attempt when it is back.
func (b *Bus) followFirstLink(connected bool) {
	for _, l := range b.links()[1:] {
		if l.NC.IsConnected() != connected {
			_ = l.NC.ForceReconnect() // fails only if the connection is closed
		}
	}
}

// reserve takes n subscriptions of the newest connection, and reports whether that had room. An unused
// connection has room for any service.
func (s *serviceLinks) reserve(n int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.held > 0 && s.held+n > serviceSubscriptionsPerLink {
		return false
	}
	s.held += n
	return true
}

// add records a new connection, of which n subscriptions are taken.
func (s *serviceLinks) add(l *link.Link, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.further = append(s.further, l)
	s.held = n
}

// checkLinks is the readiness check that every connection is established.
func (b *Bus) checkLinks() Check {
	for i, l := range b.links() {
		if l.NC.IsConnected() {
			continue
		}

		detail := "not connected"
		if i > 0 {
			detail = fmt.Sprintf("connection %d is not connected", i+1)
		}
		if err := l.NC.LastError(); err != nil {
			detail += ": " + err.Error()
		}
		return Check{Name: "nats", Detail: detail}
	}
	return Check{Name: "nats", OK: true}
}

// deniedSubscription returns a subject to which some connection was denied a subscription, or "".
func (b *Bus) deniedSubscription() string {
	for _, l := range b.links() {
		if subject := l.DeniedSubscription(); subject != "" {
			return subject
		}
	}
	return ""
}
