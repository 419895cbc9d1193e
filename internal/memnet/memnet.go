// Package memnet is an in-memory replacement for TCP and UDP in tests.
//
// A goroutine that waits on a socket keeps the clock of a [testing/synctest] bubble from advancing.
// One that waits on a memnet connection does not. Unlike [net.Pipe], a write never blocks, so a
// client may write while it holds a lock, as the NATS client and server both do.
//
// The network has one host, 127.0.0.1. Only the port of an address counts.
package memnet

import (
	"net"
	"strconv"
	"sync"
	"syscall"
)

// Network maps ports to sockets. The zero value is an empty network.
type Network struct {
	mu        sync.Mutex
	listeners map[int]*listener
	sockets   map[int]*packetConn
	assigned  int // how many ephemeral ports were handed out
}

const (
	firstEphemeralPort = 32768
	backlog            = 4096 // connections that may wait for Accept; further ones are refused
)

var localhost = net.IPv4(127, 0, 0, 1)

// port returns the port of an address, or a new ephemeral one for port 0. n.mu is held.
func (n *Network) port(address string) (int, error) {
	_, text, err := net.SplitHostPort(address)
	if err != nil {
		return 0, err
	}
	port, err := strconv.Atoi(text)
	if err == nil && port == 0 {
		port = firstEphemeralPort + n.assigned
		n.assigned++
	}
	return port, err
}

// Listen fails with [syscall.EADDRINUSE] if the port already has a listener.
func (n *Network) Listen(address string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	port, err := n.port(address)
	if err != nil {
		return nil, err
	}
	l := &listener{network: n, addr: &net.TCPAddr{IP: localhost, Port: port}, pending: make(chan net.Conn, backlog)}
	if n.listeners[port] != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: l.addr, Err: syscall.EADDRINUSE}
	}
	if n.listeners == nil {
		n.listeners = map[int]*listener{}
	}
	n.listeners[port] = l
	return l, nil
}

// Dial connects over "tcp" or "udp". Over TCP it fails with [syscall.ECONNREFUSED] if the port has no
// listener.
func (n *Network) Dial(network, address string) (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	port, err := n.port(address)
	if err != nil {
		return nil, err
	}
	if network == "udp" {
		return n.bind("127.0.0.1:0", &net.UDPAddr{IP: localhost, Port: port})
	}
	addr, l := &net.TCPAddr{IP: localhost, Port: port}, n.listeners[port]
	if l == nil || len(l.pending) == backlog {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: addr, Err: syscall.ECONNREFUSED}
	}
	up, down := newQueue(), newQueue()
	l.pending <- &conn{queue: up, out: down, addr: addr}
	return &conn{queue: down, out: up, addr: addr}, nil
}

type listener struct {
	network *Network
	addr    *net.TCPAddr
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
	if l.network.listeners[l.addr.Port] != l {
		return net.ErrClosed
	}
	delete(l.network.listeners, l.addr.Port)
	close(l.pending)
	for c := range l.pending {
		c.Close()
	}
	return nil
}

func (l *listener) Addr() net.Addr { return l.addr }
