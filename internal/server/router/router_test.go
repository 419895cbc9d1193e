package router

import (
	"net/url"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/internal/steer"
	"muster/runtime/natstest"
)

const (
	limit    = 10 * time.Second
	requests = "muster.declare.set.>"
)

// pair is two servers. The router belongs to the first, and each has a replica: "near" and "far".
type pair struct {
	*Router
	t      *testing.T
	other  *server.Server
	caller *nats.Conn
}

func startPair(t *testing.T) pair {
	t.Parallel()
	start := func(replica string, routes ...*url.URL) *server.Server {
		srv, err := server.NewServer(&server.Options{
			Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true, Routes: routes,
			Cluster: server.ClusterOpts{Name: "pair", Host: "127.0.0.1", Port: server.RANDOM_PORT},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(srv.Shutdown)
		if srv.Start(); !srv.ReadyForConnections(limit) {
			t.Fatal("the server did not start")
		}
		nc := natstest.Connect(t, srv.ClientURL(), nats.NoReconnect())
		_, err1 := nc.QueueSubscribe(requests, "group", func(m *nats.Msg) { _ = m.Respond([]byte("group")) })
		_, err2 := nc.Subscribe(steer.Subject(replica, requests), func(m *nats.Msg) { _ = m.Respond([]byte(m.Subject)) })
		if err := nc.Flush(); err != nil || err1 != nil || err2 != nil {
			t.Fatal(err, err1, err2)
		}
		return srv
	}
	srv := start("near")
	p := pair{Router: New(srv, srv.GlobalAccount(), nil), t: t, caller: natstest.Connect(t, srv.ClientURL())}
	p.other = start("far", &url.URL{Scheme: "nats", Host: srv.ClusterAddr().String()})
	natstest.Eventually(t, limit, "the route works", func() bool {
		_, err := p.caller.Request(steer.Subject("far", "muster.declare.set.h.a"), nil, time.Second)
		return err == nil
	})
	return p
}

// wantReceiver checks which replica gets a request, and that the subject arrives whole.
func (p pair) wantReceiver(replica string) {
	p.t.Helper()
	const subject = "muster.declare.set.h.a.b"
	want := steer.Subject(replica, subject)
	if replica == "" {
		want = "group"
	}
	if m, err := p.caller.Request(subject, nil, limit); err != nil {
		p.t.Errorf("want a reply from %s: %v", want, err)
	} else if string(m.Data) != want {
		p.t.Errorf("got a reply from %s, want %s", m.Data, want)
	}
}

func TestRouteFallsBackToAReplicaThatIsSubscribed(t *testing.T) {
	p := startPair(t)
	for _, c := range []struct{ preferred, local, want string }{
		{"far", "near", "far"}, {"", "near", "near"}, {"far", "", "far"}, {"gone", "near", "near"}, {"gone", "gone", ""}, {"far", "near", "far"}, {"", "", ""},
	} {
		p.Route(requests, c.preferred, c.local)
		p.wantReceiver(c.want)
	}
}

// notices is a server's logger that passes its notices to a function.
type notices func(format string, args ...any)

func (f notices) Noticef(format string, args ...any) { f(format, args...) }
func (notices) Warnf(string, ...any)                 {}
func (notices) Fatalf(string, ...any)                {}
func (notices) Errorf(string, ...any)                {}
func (notices) Debugf(string, ...any)                {}
func (notices) Tracef(string, ...any)                {}

// The server logs that a route has closed before it drops the route's subscriptions. Requests are
// therefore never mapped to a subject without a subscriber.
func TestAssume_ANoticePrecedesTheLossOfInterest(t *testing.T) {
	p := startPair(t)
	far := steer.Subject("far", requests)
	hadInterest := make(chan bool, 100)
	p.srv.SetLogger(notices(func(format string, args ...any) {
		p.Notice(format, args...)
		natstest.Eventually(t, limit, "the router is idle", p.mu.TryLock)
		defer p.mu.Unlock()
		if !p.routeClosed.IsZero() && len(hadInterest) == 0 {
			hadInterest <- p.account.SubscriptionInterest(far)
		}
	}), false, false)
	p.Route(requests, "far", "near")
	p.wantReceiver("far")
	p.other.Shutdown()
	natstest.Eventually(t, limit, "the route's subscriptions are gone", func() bool { return !p.account.SubscriptionInterest(far) })
	p.srv.SetLogger(nil, false, false)
	if len(hadInterest) == 0 || !<-hadInterest {
		t.Error("no notice came in time")
	}
	p.wantReceiver("near")
}
