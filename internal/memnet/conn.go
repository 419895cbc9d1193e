package memnet

import "net"

// conn is one end of a TCP connection.
type conn struct {
	*queue
	out  *queue
	addr net.Addr
}

func (c *conn) Write(p []byte) (int, error) { return c.out.push(p, nil) }
func (c *conn) LocalAddr() net.Addr         { return c.addr }
func (c *conn) RemoteAddr() net.Addr        { return c.addr }

// Close ends both directions. The peer can still read what was written before.
func (c *conn) Close() error {
	c.closeReader()
	return c.CloseWrite()
}

// CloseWrite is a half-close: the peer reads the rest and then io.EOF.
func (c *conn) CloseWrite() error {
	c.out.update(func() { c.out.writerClosed = true })
	return nil
}
