// Package router sends requests to chosen replicas, with subject mappings in a node's NATS server.
// Package steer chooses the replicas.
package router

import (
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/internal/steer"
)

// Router implements [steer.Router] for one account. It maps a subject only to one that has a
// subscriber, because callers would otherwise get "no responders" although other replicas run.
type Router struct {
	srv     *server.Server
	account *server.Account
	accepts func() bool

	mu          sync.Mutex
	routes      map[string]route // by request subject
	routeClosed time.Time
}

type route struct {
	preferred, local string // see [steer.Router]
	mapped           string // the replica to which the server sends the requests; "" for the queue group
}

// New returns a router for an account of srv. Pass the server's notices to [Router.Notice].
func New(srv *server.Server, account *server.Account, accepts func() bool) *Router {
	return &Router{srv: srv, account: account, accepts: accepts, routes: map[string]route{}}
}

// Leads implements [steer.Router].
func (r *Router) Leads(stream string) bool {
	return r.srv.JetStreamIsStreamLeader(r.account.Name, stream)
}

// Accepts implements [steer.Router].
func (r *Router) Accepts() bool { return r.accepts() }

// Route implements [steer.Router].
func (r *Router) Route(subject, preferred, local string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.apply(subject, route{preferred, local, r.routes[subject].mapped})
}

func (r *Router) apply(subject string, to route) {
	isSubscribed := func(replica string) bool {
		return replica != "" && r.account.SubscriptionInterest(steer.Subject(replica, subject))
	}
	target := ""
	// The server keeps the subscriptions of a closed route for a moment.
	if time.Since(r.routeClosed) > steer.Timeout && isSubscribed(to.preferred) {
		target = to.preferred
	} else if isSubscribed(to.local) {
		target = to.local
	}
	if target != to.mapped && (target == "" || r.account.AddMapping(subject, steer.Subject(target, subject)) != nil) {
		r.account.RemoveMapping(subject)
		target = ""
	}
	to.mapped = target
	r.routes[subject] = to
}

// Notice takes the format and arguments of a notice that the server logs. If a route to another node
// is closing, it stops sending requests to other nodes before the server drops the route's
// subscriptions. The server has no other API that reports this in time.
func (r *Router) Notice(format string, args ...any) {
	if !strings.Contains(format, "%s connection closed") || len(args) == 0 || args[0] != "Router" {
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.routeClosed = time.Now()
		for subject, to := range r.routes {
			r.apply(subject, to)
		}
	}()
	select {
	case <-done:
	case <-time.After(100 * time.Millisecond): // the caller holds locks of the server, so never wait for long
	}
}
