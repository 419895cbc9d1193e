package natstest

import (
	"bytes"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

func TestProxy_onClientBytes(t *testing.T) {
	FakeTime(t, func(t *testing.T) {
		n := Start(t)
		p := StartProxy(t, n.URL())
		nc := Connect(t, p.URL())
		kv := ensureBucket(t, nc, "muster_wanted", 1)

		var mu sync.Mutex
		var seen [][]byte
		p.OnClientBytes(func(b []byte) {
			mu.Lock()
			defer mu.Unlock()
			seen = append(seen, b)
		})
		put(t, kv, "h1", "plain")
		if _, err := kv.Create(t.Context(), "h2", []byte("with header")); err != nil {
			t.Fatal(err)
		}
		p.OnClientBytes(nil)
		put(t, kv, "h1", "unseen")
		mu.Lock()
		defer mu.Unlock()
		count := func(verb, subject, data string) (n int) {
			for _, b := range seen {
				if bytes.HasPrefix(b, []byte(verb+" "+subject+" ")) && bytes.HasSuffix(b, []byte(data+"\r\n")) {
					n++
				}
			}
			return n
		}
		if count("PUB", "$KV.muster_wanted.h1", "plain") != 1 ||
			count("HPUB", "$KV.muster_wanted.h2", "with header") != 1 ||
			count("PUB", "$KV.muster_wanted.h1", "unseen") != 0 {
			t.Errorf("seen %q", seen)
		}
	})
}

// This test runs in real time. In fake time, Stop sleeps, and the clock cannot advance while the
// hook holds a mutex that the proxy connection is waiting for.
func TestProxy_onClientBytesMayStopTheServer(t *testing.T) {
	t.Parallel()
	n := Start(t)
	p := StartProxy(t, n.URL())
	nc := Connect(t, p.URL())
	kv := ensureBucket(t, nc, "b", 1)
	ctx, cancel := contextWithTimeout(t, waitTimeout)
	defer cancel()
	p.OnClientBytes(func(b []byte) {
		if bytes.HasPrefix(b, []byte("PUB $KV.b.k ")) {
			p.OnClientBytes(nil)
			p.DropToClient(true) // the reply may be in flight
			n.Stop()
			cancel()
		}
	})
	if _, err := kv.PutString(ctx, "k", "v"); err == nil {
		t.Error("the write was answered")
	}
	n.Up()
	p.DropToClient(false)
	Eventually(t, waitTimeout, "the client has reconnected", func() bool { return nc.FlushTimeout(waitTimeout) == nil })
	put(t, kv, "k", "again")
}

// The server applies a write, but the reply is lost. Each kind of fault is repeated many times, to
// show that the hook never races with the reply.
func TestProxy_onClientBytesActsBeforeTheReply(t *testing.T) {
	ways := map[string]func(*Proxy){
		"drop":      func(p *Proxy) { p.DropToClient(true) },
		"blackhole": func(p *Proxy) { p.Blackhole(true) },
		"cut":       func(p *Proxy) { p.Cut() },
	}
	for name, lose := range ways {
		t.Run(name, func(t *testing.T) {
			FakeTime(t, func(t *testing.T) {
				n := Start(t)
				p := StartProxy(t, n.URL())
				direct := ensureBucket(t, Connect(t, n.URL()), "b", 1)
				nc := Connect(t, p.URL())
				through := ensureBucket(t, nc, "b", 1)
				for i := range 30 {
					value := strings.Repeat("x", i+1)
					ctx, cancel := contextWithTimeout(t, waitTimeout)
					p.OnClientBytes(func(b []byte) {
						if bytes.HasPrefix(b, []byte("PUB $KV.b.k ")) {
							p.OnClientBytes(nil)
							lose(p)
							time.AfterFunc(20*time.Millisecond, cancel) // the fault must last until the reply is lost
						}
					})
					if _, err := through.PutString(ctx, "k", value); err == nil {
						t.Fatalf("write %d was answered", i)
					}
					cancel()
					eventuallyHas(t, direct, "k", value)
					p.Blackhole(false)
					p.DropToClient(false)
					p.Heal()
					Eventually(t, waitTimeout, "the client has reconnected", func() bool { return nc.FlushTimeout(waitTimeout) == nil })
				}
			})
		})
	}
}

func TestProxy_holdToClient(t *testing.T) {
	FakeTime(t, func(t *testing.T) {
		n := Start(t)
		p := StartProxy(t, n.URL())
		nc, other := Connect(t, p.URL()), Connect(t, n.URL())
		got := make(chan string, 10)
		for _, subject := range []string{"a", "b", "c"} {
			if _, err := nc.Subscribe(subject, func(m *nats.Msg) { got <- m.Subject + string(m.Data) }); err != nil {
				t.Fatal(err)
			}
		}
		if err := nc.Flush(); err != nil {
			t.Fatal(err)
		}
		arrives := func(want ...string) {
			t.Helper()
			for _, w := range want {
				select {
				case g := <-got:
					if g != w {
						t.Errorf("got %s, want %s", g, w)
					}
				case <-time.After(waitTimeout):
					t.Fatalf("%s does not arrive", w)
				}
			}
		}
		of := func(subjects string) func([]byte) bool {
			return func(b []byte) bool { return bytes.ContainsAny(b[len("MSG "):len("MSG a")], subjects) }
		}
		p.HoldToClient(of("ab"))
		for _, s := range []string{"a", "b", "a", "c"} {
			if err := other.Publish(s, []byte("1")); err != nil {
				t.Fatal(err)
			}
		}
		arrives("c1")
		p.HoldToClient(of("a"))
		arrives("b1")
		p.HoldToClient(nil)
		arrives("a1", "a1")
		if err := other.Publish("a", []byte("2")); err != nil {
			t.Fatal(err)
		}
		arrives("a2")
	})
}

// The server has not read the last message yet when the cut happens, and is busy writing to the client.
func TestProxy_cutLosesNoForwardedMessage(t *testing.T) {
	FakeTime(t, func(t *testing.T) {
		n := Start(t)
		receiver := Connect(t, n.URL())
		last, err := receiver.SubscribeSync("last")
		if err := errors.Join(err, receiver.Flush()); err != nil {
			t.Fatal(err)
		}
		for i := range 100 {
			p := StartProxy(t, n.URL())
			p.OnClientBytes(func(b []byte) {
				if bytes.HasPrefix(b, []byte("PUB last ")) {
					p.Cut()
				}
			})
			nc := Connect(t, p.URL(), nats.NoReconnect())
			_, err := nc.SubscribeSync("echo")
			for range 20 {
				err = errors.Join(err, nc.Publish("echo", make([]byte, 1000)))
			}
			if err := errors.Join(err, nc.Publish("last", nil)); err != nil {
				t.Fatal(err)
			}
			if _, err := last.NextMsg(waitTimeout); err != nil {
				t.Fatalf("cut %d: %v", i, err)
			}
		}
	})
}
