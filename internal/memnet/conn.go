package memnet

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// conn is one end of a connection.
type conn struct {
	in, out *buffer
	addr    addr
}

func (c *conn) Read(p []byte) (int, error)  { return c.in.read(p) }
func (c *conn) Write(p []byte) (int, error) { return c.out.write(p) }
func (c *conn) LocalAddr() net.Addr         { return c.addr }
func (c *conn) RemoteAddr() net.Addr        { return c.addr }

// Close ends both directions. The peer can still read what was written before.
func (c *conn) Close() error {
	c.in.update(func() { c.in.readerClosed = true })
	return c.CloseWrite()
}

// CloseWrite is a half-close, as in TCP: the peer reads the rest and then [io.EOF].
func (c *conn) CloseWrite() error {
	c.out.update(func() { c.out.writerClosed = true })
	return nil
}

func (c *conn) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.update(func() { c.in.deadline = t })
	return nil
}

// SetWriteDeadline has no effect, because writes do not block.
func (c *conn) SetWriteDeadline(time.Time) error { return nil }

// buffer is one direction of a connection. It has no size limit.
type buffer struct {
	mu           sync.Mutex
	changed      sync.Cond
	data         bytes.Buffer
	deadline     time.Time // of reads; zero for none
	readerClosed bool
	writerClosed bool
}

func newBuffer() *buffer {
	b := &buffer{}
	b.changed.L = &b.mu
	return b
}

// update applies a change under the lock and wakes the readers.
func (b *buffer) update(change func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change()
	b.changed.Broadcast()
}

func (b *buffer) write(p []byte) (n int, err error) {
	b.update(func() {
		switch {
		case b.writerClosed:
			err = net.ErrClosed
		case b.readerClosed:
			err = syscall.EPIPE
		default:
			n, err = b.data.Write(p)
		}
	})
	return n, err
}

func (b *buffer) read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		switch {
		case b.readerClosed:
			return 0, net.ErrClosed
		case !b.deadline.IsZero() && !time.Now().Before(b.deadline):
			return 0, os.ErrDeadlineExceeded
		case b.data.Len() > 0:
			return b.data.Read(p)
		case b.writerClosed:
			return 0, io.EOF
		case b.deadline.IsZero():
			b.changed.Wait()
		default:
			wake := time.AfterFunc(time.Until(b.deadline), func() { b.update(func() {}) })
			b.changed.Wait()
			wake.Stop()
		}
	}
}
