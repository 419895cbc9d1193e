// Package memnet is an in-memory replacement for TCP and UDP in tests. Start with [Network].
//
// A goroutine that is blocked on a real socket keeps the fake clock of a [testing/synctest] bubble
// from advancing, whereas a goroutine blocked on a memnet connection does not. Unlike with
// [net.Pipe], writes never block, so a caller may write while it holds a lock, as the NATS client
// and server both do.
//
// The network has a single host, 127.0.0.1. The host part of an address is ignored.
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
	listeners map[int]*listener   // TCP
	sockets   map[int]*packetConn // UDP
	assigned  int                 // number of ephemeral ports assigned so far
}

const (
	firstEphemeralPort = 32768
	backlog            = 4096 // connections that may wait for Accept; further ones are refused
)

var localhost = net.IPv4(127, 0, 0, 1)

// port returns the port of an address, or a new ephemeral port if that is 0. The caller must hold
// n.mu.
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

// Listen listens on a TCP port. It fails with [syscall.EADDRINUSE] if the port already has a
// listener.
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

// Dial connects to address. network is "tcp" or "udp". A TCP dial fails with [syscall.ECONNREFUSED]
// if the port has no listener or the listener's backlog is full.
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
	toServer, toClient := newQueue(), newQueue()
	l.pending <- &conn{queue: toServer, out: toClient, addr: addr}
	return &conn{queue: toClient, out: toServer, addr: addr}, nil
}

type listener struct {
	network *Network
	addr    *net.TCPAddr
	pending chan net.Conn // connections waiting for Accept; closed by Close
}

func (l *listener) Accept() (net.Conn, error) {
	c, ok := <-l.pending
	if !ok {
		return nil, net.ErrClosed
	}
	return c, nil
}

// Close frees the port and closes the connections that have not been accepted yet.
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
