// Package memnet is an in-memory replacement for TCP in tests.
//
// A goroutine that waits on a socket keeps the clock of a [testing/synctest] bubble from advancing.
// One that waits on a memnet connection does not. Unlike [net.Pipe], a write never blocks, so a
// client may write while it holds a lock, as the NATS client and server both do.
package memnet

import (
	"net"
	"sync"
	"syscall"
)

// Network maps addresses to listeners. The zero value is an empty network.
type Network struct {
	mu        sync.Mutex
	listeners map[addr]*listener
}

// backlog is how many connections may wait for Accept. Further ones are refused.
const backlog = 4096

// Listen fails with [syscall.EADDRINUSE] if the address already has a listener.
func (n *Network) Listen(address string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	a := addr(address)
	if n.listeners[a] != nil {
		return nil, &net.OpError{Op: "listen", Net: a.Network(), Addr: a, Err: syscall.EADDRINUSE}
	}
	if n.listeners == nil {
		n.listeners = map[addr]*listener{}
	}
	l := &listener{network: n, addr: a, pending: make(chan net.Conn, backlog)}
	n.listeners[a] = l
	return l, nil
}

// Dial fails with [syscall.ECONNREFUSED] if the address has no listener.
func (n *Network) Dial(address string) (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	a := addr(address)
	l := n.listeners[a]
	if l == nil || len(l.pending) == backlog {
		return nil, &net.OpError{Op: "dial", Net: a.Network(), Addr: a, Err: syscall.ECONNREFUSED}
	}
	up, down := newBuffer(), newBuffer()
	l.pending <- &conn{in: up, out: down, addr: a}
	return &conn{in: down, out: up, addr: a}, nil
}

type listener struct {
	network *Network
	addr    addr
	pending chan net.Conn // closed with the listener
}

func (l *listener) Accept() (net.Conn, error) {
	c, ok := <-l.pending
	if !ok {
		return nil, net.ErrClosed
	}
	return c, nil
}

// Close also closes the connections that were not accepted yet.
func (l *listener) Close() error {
	l.network.mu.Lock()
	defer l.network.mu.Unlock()
	if l.network.listeners[l.addr] != l {
		return net.ErrClosed
	}
	delete(l.network.listeners, l.addr)
	close(l.pending)
	for c := range l.pending {
		_ = c.Close() // it cannot fail
	}
	return nil
}

func (l *listener) Addr() net.Addr { return l.addr }

type addr string

func (addr) Network() string  { return "tcp" }
func (a addr) String() string { return string(a) }
