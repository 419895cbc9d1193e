package ingress

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"
)

// This file limits the connections, and tells a client which limit it has met.

const (
	maxConnections = 1024
	// maxSurplus is how many further connections are accepted to refuse their first request. Any others
	// are closed at once.
	maxSurplus = 256
)

// listener counts its open connections.
type listener struct {
	net.Listener
	open atomic.Int64
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		} else if l.open.Load() < maxConnections+maxSurplus {
			return &connection{Conn: c, listener: l, isSurplus: l.open.Add(1) > maxConnections}, nil
		}
		c.Close()
	}
}

type connection struct {
	net.Conn
	listener  *listener
	isSurplus bool
	timedOut  atomic.Bool // the latest read has met its deadline
	closed    atomic.Bool
}

func connectionOf(c net.Conn) *connection {
	if secure, isTLS := c.(*tls.Conn); isTLS {
		c = secure.NetConn()
	}
	return c.(*connection)
}

func (c *connection) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.timedOut.Store(err != nil && errors.Is(err, os.ErrDeadlineExceeded))
	return n, err
}

func (c *connection) Close() error {
	if !c.closed.Swap(true) {
		c.listener.open.Add(-1)
	}
	return c.Conn.Close()
}

// CloseWrite lets net/http deliver a refusal to a client that is still sending.
func (c *connection) CloseWrite() error {
	if tcp, isTCP := c.Conn.(interface{ CloseWrite() error }); isTCP {
		return tcp.CloseWrite()
	}
	return nil
}

type surplusKey struct{}

func markSurplus(ctx context.Context, c net.Conn) context.Context {
	if connectionOf(c).isSurplus {
		return context.WithValue(ctx, surplusKey{}, true)
	}
	return ctx
}

func isSurplus(r *http.Request) bool { return r.Context().Value(surplusKey{}) != nil }

// refuseSlowHeaders responds to a request whose headers were not complete in time. net/http would close
// the connection without a response, right after it has reported it as active.
func (g *Ingress) refuseSlowHeaders(c net.Conn, state http.ConnState) {
	// net/http also uses a deadline to end a read before a connection becomes idle.
	if !connectionOf(c).timedOut.Swap(false) || state != http.StateActive {
		return
	}
	e := refuse(requestTimeout, "the headers did not arrive within %v", headerTimeout)
	body := errorBody(e, "")
	g.count(e.Status())
	_ = c.SetWriteDeadline(time.Now().Add(time.Second)) // the client may be gone, here and below
	_ = (&http.Response{
		StatusCode: e.Status(), ProtoMajor: 1, ProtoMinor: 1, Close: true, Header: http.Header{"Content-Type": jsonType},
		ContentLength: int64(len(body)), Body: io.NopCloser(bytes.NewReader(body)),
	}).Write(c)
	c.Close()
}
