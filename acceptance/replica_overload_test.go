package acceptance

import (
	"bytes"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"muster/internal/network"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// delayProxy delays everything that a server sends to its clients, as an overloaded machine does.
type delayProxy struct {
	url   string
	delay atomic.Int64
}

func startDelayProxy(t *testing.T, serverURL string) *delayProxy {
	listener, err := network.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	line := &delayProxy{url: "nats://" + listener.Addr().String()}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := network.Dial(t.Context(), "tcp", strings.TrimPrefix(serverURL, "nats://"))
			if err != nil {
				t.Error(err)
				return
			}
			go relay(server, client, new(atomic.Int64))
			go relay(client, server, &line.delay)
		}
	}()
	return line
}

// relay copies in order, and holds each piece back for the current delay.
func relay(to, from net.Conn, delay *atomic.Int64) {
	type piece struct {
		data []byte
		due  time.Time
	}
	pieces := make(chan piece, 1<<14)
	defer close(pieces)
	go func() {
		defer to.Close()
		for p := range pieces {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.data) // the reader of that connection notices when it is closed
		}
	}()
	for buf := make([]byte, 32<<10); ; {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		pieces <- piece{bytes.Clone(buf[:n]), time.Now().Add(time.Duration(delay.Load()))}
	}
}

// A server that replies late is overloaded, not down. Requests succeed more slowly, and the replica
// stays ready.
func TestOverload_SlowsAnswersDown(t *testing.T) {
	tier.Slow(t)
	for _, delays := range [][]time.Duration{
		{700 * time.Millisecond},
		{time.Second, 2 * time.Second},
	} {
		t.Run(fmt.Sprint(delays), func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				s := natstest.StartOne(t)
				line := startDelayProxy(t, s.URL())
				replica := serveProcess(t, line.url)
				nc := natstest.Connect(t, s.URL())
				for i, delay := range delays {
					line.delay.Store(int64(delay))
					id := fmt.Sprint(i)
					for _, r := range []request{
						{subject: "declare.set.h" + id + ".web", body: stateBody("up")},
						{subject: "declare.set.h" + id + ".db", body: stateBody("up"), headers: []string{wire.HeaderRequestID, "r" + id}},
						{subject: "declare.view.h" + id},
						{subject: "declare.status.h" + id},
						{subject: "declare.history.h" + id},
						{subject: "declare.list"},
						{subject: "declare.fleet"},
						{subject: "join.racks"},
						{subject: "join.sleds"},
						{subject: "resolve.services"},
						{subject: "resolve.register.web.b" + id, body: `{"address":"10.0.0.1:80","ttl":"5m"}`},
						{subject: "resolve.lookup.web"},
						{subject: "rollout.list"},
					} {
						a := mustRequestOnce(t, nc, "muster."+r.subject, r.body, append(r.headers, wire.HeaderTimeout, "25s")...)
						if a.failure != nil {
							t.Errorf("%s with a delay of %v: %s", r.subject, delay, a.raw)
						}
					}
					if status, body := replica.get("/readyz"); status != 200 {
						t.Errorf("/readyz with a delay of %v: %d\n%s", delay, status, body)
					}
				}
				line.delay.Store(0)
			})
		})
	}
}

// Overload that has passed does not delay the report of a real outage.
func TestOverload_DoesNotHideAnOutage(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.StartOne(t)
		line := startDelayProxy(t, s.URL())
		serveProcess(t, line.url, "declare")
		nc := natstest.Connect(t, s.URL())
		line.delay.Store(int64(time.Second))
		mustRequestOnce(t, nc, "muster.declare.set.h1.web", stateBody("up"), wire.HeaderTimeout, "25s").mustSucceed(t)
		line.delay.Store(0)
		time.Sleep(4 * time.Second)

		s.DisableJetStream()
		start := time.Now()
		e := mustRequestOnce(t, nc, "muster.declare.view.h2", "").mustFailWith(t, wire.Unavailable)
		if took := time.Since(start); took > 2*time.Second || e.Details["reason"] != wire.JetStreamUnavailable {
			t.Errorf("after %v: %+v", took, e)
		}
	})
}
