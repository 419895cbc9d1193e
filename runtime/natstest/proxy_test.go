package natstest

import (
	"bytes"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/network"
)

// silenceTimeout is how long a test waits to confirm that a message does not arrive.
const silenceTimeout = 200 * time.Millisecond

func TestProxy_forwards(t *testing.T) {
	t.Parallel()
	n := Start(t)
	p := StartProxy(t, n.URL())
	nc := Connect(t, p.URL())
	if got := nc.ConnectedUrl(); got != p.URL() || got == n.URL() {
		t.Errorf("connected to %s", got)
	}
	serveEcho(t, Connect(t, n.URL()), "echo")
	expectEcho(t, nc, "echo")

	big := bytes.Repeat([]byte("\r\nPUB x 3\r\n"), 90_000) // payloads are not parsed
	m, err := nc.Request("echo", big, waitTimeout)
	if err != nil || !bytes.Equal(m.Data, big) {
		t.Errorf("a big message: %v", err)
	}
	withHeader := nats.NewMsg("echo")
	withHeader.Header.Set("A", "b")
	withHeader.Data = []byte("x")
	if _, err := nc.RequestMsg(withHeader, waitTimeout); err != nil {
		t.Errorf("a message with headers: %v", err)
	}

	kv := ensureBucket(t, nc, "b", 1)
	put(t, kv, "k", "v")
	eventuallyHas(t, kv, "k", "v")

	nc.Close()
	Eventually(t, waitTimeout, "the proxy forgets a closed connection", func() bool { return p.connCount() == 0 })
	Eventually(t, waitTimeout, "the server forgets the connection", func() bool { return n.Server().NumClients() == 1 })
}

func (p *Proxy) connCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.conns)
}

func TestProxy_URL(t *testing.T) {
	FakeTime(t, func(t *testing.T) {
		p := StartProxy(t, "nats://me:secret@127.0.0.1:1")
		if !strings.HasPrefix(p.URL(), "nats://me:secret@127.0.0.1:") {
			t.Errorf("URL is %s", p.URL())
		}
		if _, err := network.ConnectNATS(p.URL()); err == nil {
			t.Error("connected without a server")
		}
	})
}

func TestProxy_serverRestarts(t *testing.T) {
	FakeTime(t, func(t *testing.T) {
		n := Start(t)
		p := StartProxy(t, n.URL())
		nc := Connect(t, p.URL())
		n.Stop()
		Eventually(t, waitTimeout, "the client is disconnected", func() bool { return !nc.IsConnected() })
		n.Up()
		Eventually(t, waitTimeout, "the client has reconnected", nc.IsConnected)
	})
}

func TestProxy_cut(t *testing.T) {
	t.Parallel()
	n := Start(t)
	p := StartProxy(t, n.URL())
	serveEcho(t, Connect(t, n.URL()), "echo")
	var lost, back atomic.Int32
	nc := Connect(t, p.URL(),
		nats.DisconnectErrHandler(func(*nats.Conn, error) { lost.Add(1) }),
		nats.ReconnectHandler(func(*nats.Conn) { back.Add(1) }))
	for i := range int32(3) {
		p.Cut()
		p.Cut() // idempotent
		Eventually(t, waitTimeout, "the client sees the cut", func() bool { return lost.Load() == i+1 && !nc.IsConnected() })
		Eventually(t, waitTimeout, "a cut proxy accepts no connections", func() bool { // a starting child process briefly holds the listener
			c, err := net.Dial("tcp", p.addr)
			if err == nil {
				c.Close()
			}
			return err != nil
		})
		p.Heal()
		p.Heal()
		Eventually(t, waitTimeout, "the client has reconnected", func() bool { return back.Load() == i+1 && nc.IsConnected() })
		expectEcho(t, nc, "echo")
	}
}

func TestProxy_blackhole(t *testing.T) {
	FakeTime(t, func(t *testing.T) {
		n := Start(t)
		p := StartProxy(t, n.URL())
		direct := Connect(t, n.URL())
		nc := Connect(t, p.URL(), nats.Timeout(2*time.Second))
		atServer, err := direct.SubscribeSync("up")
		if err != nil {
			t.Fatal(err)
		}
		flush(t, direct)
		atClient, err := nc.SubscribeSync("down")
		if err != nil {
			t.Fatal(err)
		}
		flush(t, nc)

		p.Blackhole(true)
		p.Blackhole(true)
		for _, data := range []string{"1", "2", "3"} {
			publish(t, nc, "up", data)
			publish(t, direct, "down", data)
		}
		flush(t, direct)
		if err := nc.FlushTimeout(silenceTimeout); !errors.Is(err, nats.ErrTimeout) {
			t.Errorf("a ping into the blackhole: %v", err)
		}
		if m, err := atServer.NextMsg(silenceTimeout); err == nil {
			t.Errorf("%q reached the server", m.Data)
		}
		if m, err := atClient.NextMsg(silenceTimeout); err == nil {
			t.Errorf("%q reached the client", m.Data)
		}
		if _, err := network.ConnectNATS(p.URL(), nats.Timeout(silenceTimeout)); err == nil {
			t.Error("connected through the blackhole")
		}
		if !nc.IsConnected() {
			t.Fatal("the connection was closed")
		}

		p.Blackhole(false)
		for _, want := range []string{"1", "2", "3"} {
			for _, sub := range []*nats.Subscription{atServer, atClient} {
				if m, err := sub.NextMsg(waitTimeout); err != nil || string(m.Data) != want {
					t.Fatalf("on %s want %s: %v, %v", sub.Subject, want, m, err)
				}
			}
		}

		// Messages from a client that has disconnected in the meantime arrive late.
		p.Blackhole(true)
		publish(t, nc, "up", "last words")
		if err := nc.FlushTimeout(silenceTimeout); err == nil {
			t.Error("a ping through the blackhole")
		}
		nc.Close()
		p.Blackhole(false)
		if m, err := atServer.NextMsg(waitTimeout); err != nil || string(m.Data) != "last words" {
			t.Errorf("from a closed client: %v, %v", m, err)
		}

		// A cut releases the blocked connections.
		held := Connect(t, p.URL())
		p.Blackhole(true)
		publish(t, held, "up", "")
		p.Cut()
		Eventually(t, waitTimeout, "the client sees the cut", func() bool { return !held.IsConnected() })
		Eventually(t, waitTimeout, "all connections are closed", func() bool { return p.connCount() == 0 })
	})
}

func TestProxy_dropToClient(t *testing.T) {
	FakeTime(t, func(t *testing.T) {
		n := Start(t)
		p := StartProxy(t, n.URL())
		direct := Connect(t, n.URL())
		serveEcho(t, direct, "echo")
		nc := Connect(t, p.URL())
		inbox, err := nc.SubscribeSync("down")
		if err != nil {
			t.Fatal(err)
		}
		flush(t, nc)

		p.DropToClient(true)
		publish(t, direct, "down", "lost")
		flush(t, direct)
		if _, err := nc.Request("echo", []byte("lost"), silenceTimeout); err == nil {
			t.Error("a reply arrived")
		}
		p.DropToClient(false)
		publish(t, direct, "down", "kept")
		m, err := inbox.NextMsg(waitTimeout)
		if err != nil {
			t.Fatal(err)
		}
		if string(m.Data) != "kept" {
			t.Errorf("after the loss: %q", m.Data)
		}
		expectEcho(t, nc, "echo")

		// If the loss lasts long enough, the client's own pings detect it.
		var reconnects atomic.Int32
		nc = Connect(t, p.URL(),
			nats.PingInterval(silenceTimeout), nats.MaxPingsOutstanding(2), nats.Timeout(silenceTimeout), nats.RetryOnFailedConnect(true),
			nats.ReconnectHandler(func(*nats.Conn) { reconnects.Add(1) }))
		Eventually(t, waitTimeout, "the client is connected", nc.IsConnected)
		p.DropToClient(true)
		Eventually(t, waitTimeout, "the client detects the dead connection", func() bool { return !nc.IsConnected() })
		p.DropToClient(false)
		Eventually(t, waitTimeout, "the client has reconnected", func() bool { return nc.IsConnected() && reconnects.Load() > 0 })
		Eventually(t, waitTimeout, "a request gets a reply", func() bool {
			m, err := nc.Request("echo", []byte("hello"), time.Second)
			return err == nil && string(m.Data) == "hello"
		})
	})
}

func TestProxy_dropHidesThatTheServerIsGone(t *testing.T) {
	FakeTime(t, func(t *testing.T) {
		n := Start(t)
		p := StartProxy(t, n.URL())
		gone := make(chan struct{})
		signalGone := sync.OnceFunc(func() { close(gone) }) // closing the connection calls the handler again
		nc := Connect(t, p.URL(), nats.DisconnectErrHandler(func(*nats.Conn, error) { signalGone() }))
		p.DropToClient(true)
		n.Stop()
		select {
		case <-gone:
			t.Error("the client noticed the disconnect")
		case <-time.After(silenceTimeout):
		}
		p.DropToClient(false)
		Eventually(t, waitTimeout, "the client is disconnected", func() bool { return !nc.IsConnected() })
	})
}
