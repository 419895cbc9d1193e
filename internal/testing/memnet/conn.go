package memnet

import "net"

// conn is one end of an in-memory TCP connection. It implements [net.Conn].
type conn struct {
	*queue          // incoming data; provides Read and the deadline methods
	out    *queue   // the peer's incoming data
	addr   net.Addr // the listener's address, which both ends report as local and remote
}

// Write never blocks. The nil argument of push is a sender address, which only datagrams have.
func (c *conn) Write(p []byte) (int, error) { return c.out.push(p, nil) }
func (c *conn) LocalAddr() net.Addr         { return c.addr }
func (c *conn) RemoteAddr() net.Addr        { return c.addr }

// Close closes both directions. The peer can still read data that was written earlier.
func (c *conn) Close() error {
	c.closeReader()
	return c.CloseWrite()
}

// CloseWrite half-closes the connection: the peer reads the remaining data and then gets io.EOF.
func (c *conn) CloseWrite() error {
	c.out.update(func() { c.out.writerClosed = true })
	return nil
}
