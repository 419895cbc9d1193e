package memnet

import (
	"net"
	"syscall"
)

// packetConn is an in-memory UDP socket. It implements both [net.PacketConn] and [net.Conn].
type packetConn struct {
	*queue        // incoming datagrams
	network       *Network
	local, remote *net.UDPAddr // remote is nil for a listening socket
}

// ListenPacket listens on a UDP port. It fails with [syscall.EADDRINUSE] if the port is in use.
func (n *Network) ListenPacket(address string) (net.PacketConn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.bind(address, nil)
}

// bind opens a UDP socket, which is connected to remote unless remote is nil. The caller must hold
// n.mu.
func (n *Network) bind(address string, remote *net.UDPAddr) (*packetConn, error) {
	port, err := n.port(address)
	if err != nil {
		return nil, err
	}
	c := &packetConn{queue: newQueue(), network: n, local: &net.UDPAddr{IP: localhost, Port: port}, remote: remote}
	if n.sockets[port] != nil {
		return nil, &net.OpError{Op: "listen", Net: "udp", Addr: c.local, Err: syscall.EADDRINUSE}
	}
	if n.sockets == nil {
		n.sockets = map[int]*packetConn{}
	}
	n.sockets[port] = c
	return c, nil
}

func (c *packetConn) ReadFrom(p []byte) (int, net.Addr, error) { return c.pop(p) }
func (c *packetConn) Write(p []byte) (int, error)              { return c.WriteTo(p, c.remote) }
func (c *packetConn) LocalAddr() net.Addr                      { return c.local }
func (c *packetConn) RemoteAddr() net.Addr                     { return c.remote }

// WriteTo sends one datagram. If no socket is bound to the destination port, the datagram is
// dropped. As with real UDP, only a connected socket gets an error in that case.
func (c *packetConn) WriteTo(p []byte, to net.Addr) (int, error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	port, err := c.network.port(to.String())
	if err != nil {
		return 0, err
	}
	if peer := c.network.sockets[port]; peer != nil {
		return peer.push(p, c.local)
	}
	if c.remote != nil {
		return 0, &net.OpError{Op: "write", Net: "udp", Addr: to, Err: syscall.ECONNREFUSED}
	}
	return len(p), nil
}

func (c *packetConn) Close() error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	if c.network.sockets[c.local.Port] == c {
		delete(c.network.sockets, c.local.Port)
	}
	c.closeReader()
	return nil
}
