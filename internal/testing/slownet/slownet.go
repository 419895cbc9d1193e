// Package slownet is a TCP relay with the rate and the delay of a slow link, for tests. It passes TLS
// through, and works in fake time too. Start with [Start].
package slownet

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/network"
)

const (
	delay = 100 * time.Millisecond // in each direction
	// queueTime is the length of the queue in front of the link, which all connections share.
	queueTime = 500 * time.Millisecond
	// In fake time, the first bytes of a connection are not delayed. nats.go holds a mutex during its
	// handshake, and a goroutine that waits for it would stop the clock.
	handshakeBytes = 1500
)

// Relay is a link between its clients and one server.
type Relay struct {
	Addr     string // host:port for the clients
	Up, Down Direction

	bytesPerSecond atomic.Int64
}

// Direction is one half of a [Relay]. Up leads to the server.
type Direction struct {
	Bytes atomic.Int64 // carried so far

	mu     sync.Mutex
	freeAt time.Time // when the queue will be empty
}

// Start relays connections to target, a host:port, until the test ends.
func Start(t testing.TB, target string, mbits float64) *Relay {
	t.Helper()
	listener, err := network.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &Relay{Addr: listener.Addr().String()}
	r.SetRate(mbits)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			running.Go(func() { r.serve(ctx, client, target) })
		}
	})
	t.Cleanup(func() {
		cancel()
		_ = listener.Close() // it is open
		running.Wait()
	})
	return r
}

// SetRate sets the rate of each direction, in Mbit/s.
func (r *Relay) SetRate(mbits float64) { r.bytesPerSecond.Store(int64(mbits * 1e6 / 8)) }

// serve relays one connection. When one side has closed, it discards what that side has not received.
func (r *Relay) serve(ctx context.Context, client net.Conn, target string) {
	defer client.Close()
	server, err := network.Dial(ctx, "tcp", target)
	if err != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _, _ = client.Close(), server.Close() })
	var directions sync.WaitGroup
	directions.Go(func() { r.carry(ctx, &r.Up, client, server); cancel() })
	directions.Go(func() { r.carry(ctx, &r.Down, server, client); cancel() })
	directions.Wait()
}

type packet struct {
	data []byte
	due  time.Time
}

func (r *Relay) carry(ctx context.Context, d *Direction, from, to net.Conn) {
	if socket, ok := from.(*net.TCPConn); ok {
		_ = socket.SetReadBuffer(64 << 10) // or the kernel would hide the slow link from the sender
	}
	packets := make(chan packet, 256)
	go func() {
		defer close(packets)
		for total := 0; ; {
			rate := r.bytesPerSecond.Load()
			data := make([]byte, min(rate/50, 1<<20))
			n, err := from.Read(data)
			if err != nil {
				return
			}
			p := packet{data: data[:n]}
			if total += n; total > handshakeBytes || !network.Replaced() {
				p.due = d.enqueue(time.Duration(n) * time.Second / time.Duration(rate)).Add(delay)
			}
			select {
			case packets <- p:
				ctxtime.Sleep(ctx, time.Until(p.due.Add(-delay-queueTime)))
			case <-ctx.Done():
				return
			}
		}
	}()
	for p := range packets {
		ctxtime.Sleep(ctx, time.Until(p.due))
		if _, err := to.Write(p.data); err != nil {
			return
		}
		d.Bytes.Add(int64(len(p.data)))
	}
}

// enqueue reserves the link for a packet, and returns when the packet will have been sent.
func (d *Direction) enqueue(length time.Duration) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.freeAt = time.Now().Add(max(time.Until(d.freeAt), 0) + length)
	return d.freeAt
}
