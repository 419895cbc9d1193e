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

// queue is the unbounded receive buffer of an in-memory TCP or UDP socket.
type queue struct {
	mu           sync.Mutex
	changed      sync.Cond
	chunks       []chunk
	deadline     time.Time // read deadline; zero for none
	readerClosed bool
	writerClosed bool
}

// chunk is the data of one write.
type chunk struct {
	data []byte
	from net.Addr // sender of a UDP datagram; nil for TCP data
}

func newQueue() *queue {
	q := &queue{}
	q.changed.L = &q.mu
	return q
}

// update applies a change under the lock and wakes the readers.
func (q *queue) update(change func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	change()
	q.changed.Broadcast()
}

// push appends a copy of p without blocking. from is the sender of a datagram, or nil for TCP data.
func (q *queue) push(p []byte, from net.Addr) (n int, err error) {
	q.update(func() {
		switch {
		case q.writerClosed:
			err = net.ErrClosed
		case q.readerClosed:
			err = syscall.EPIPE
		case len(p) > 0:
			q.chunks, n = append(q.chunks, chunk{bytes.Clone(p), from}), len(p)
		}
	})
	return n, err
}

// pop blocks until data is available and copies it to p. For TCP it returns as much data as fits.
// For UDP it returns one datagram, and discards any part that does not fit.
func (q *queue) pop(p []byte) (n int, from net.Addr, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if err := q.wait(); err != nil {
		return 0, nil, err
	}
	for len(q.chunks) > 0 && n < len(p) && from == nil {
		first := &q.chunks[0]
		copied := copy(p[n:], first.data)
		n, from, first.data = n+copied, first.from, first.data[copied:]
		if len(first.data) == 0 || from != nil {
			q.chunks = q.chunks[1:]
		}
	}
	return n, from, nil
}

// wait blocks until data is available, and then returns nil. It returns an error if the reader is
// closed or the read deadline has passed, even if there is data. It returns io.EOF once the writer
// is closed and all data has been read. The caller must hold q.mu.
func (q *queue) wait() error {
	for {
		switch {
		case q.readerClosed:
			return net.ErrClosed
		case !q.deadline.IsZero() && !time.Now().Before(q.deadline):
			return os.ErrDeadlineExceeded
		case len(q.chunks) > 0:
			return nil
		case q.writerClosed:
			return io.EOF
		case q.deadline.IsZero():
			q.changed.Wait()
		default:
			wake := time.AfterFunc(time.Until(q.deadline), func() { q.update(func() {}) })
			q.changed.Wait()
			wake.Stop()
		}
	}
}

func (q *queue) closeReader() { q.update(func() { q.readerClosed = true }) }

// The TCP and UDP sockets both get the following [net.Conn] methods by embedding queue.

func (q *queue) Read(p []byte) (int, error) {
	n, _, err := q.pop(p)
	return n, err
}

func (q *queue) SetDeadline(t time.Time) error { return q.SetReadDeadline(t) }

func (q *queue) SetReadDeadline(t time.Time) error {
	q.update(func() { q.deadline = t })
	return nil
}

// SetWriteDeadline has no effect, because writes do not block.
func (q *queue) SetWriteDeadline(time.Time) error { return nil }
