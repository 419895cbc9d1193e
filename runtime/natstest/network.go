package natstest

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/internal/network"
)

// This file holds the socket helpers of test servers and proxies. They go through package network,
// which uses real sockets, or an in-memory network inside [FakeTime].

// listen listens on an address that the test has reserved. It retries for up to rebindTimeout while
// the address is in use, because a child process that is starting may briefly hold a copy of the
// test's previous listener.
func listen(addr string) (net.Listener, error) {
	for deadline := time.Now().Add(rebindTimeout); ; time.Sleep(time.Millisecond) {
		l, err := network.Listen(addr)
		if !errors.Is(err, syscall.EADDRINUSE) || time.Now().After(deadline) {
			return l, err
		}
	}
}

// serveInMemory listens on addr in the in-memory network and connects each accepted client to srv.
// disconnect closes the listener and all connections.
func serveInMemory(addr string, srv *server.Server) (disconnect func(), err error) {
	l, err := listen(addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			wg.Go(func() { serveClient(ctx, client, srv) })
		}
	})
	return func() {
		l.Close()
		cancel()
		wg.Wait()
	}, nil
}

// serveClient copies data in both directions between client and an in-process connection to srv,
// until either side closes or ctx is done.
func serveClient(ctx context.Context, client net.Conn, srv *server.Server) {
	defer client.Close()
	pipe, err := srv.InProcessConn()
	if err != nil {
		return // the server is shutting down
	}
	defer context.AfterFunc(ctx, func() { pipe.Close() })()
	go func() {
		defer pipe.Close()
		_, _ = io.Copy(pipe, client) // an error means that one side has closed
	}()
	_, _ = io.Copy(client, pipe)
}

// closeWrite half-closes c if it supports that: the peer reads EOF but can still send.
func closeWrite(c net.Conn) {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite() // fails only if the connection is already closed
	}
}
