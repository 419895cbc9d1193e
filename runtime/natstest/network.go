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

// listen listens at an address that belongs to the test, which may have listened there before.
func listen(addr string) (net.Listener, error) {
	for end := time.Now().Add(forkLimit); ; time.Sleep(time.Millisecond) {
		l, err := network.Listen(addr)
		if !errors.Is(err, syscall.EADDRINUSE) || time.Now().After(end) {
			return l, err
		}
	}
}

// serveInMemory connects srv to the in-memory network. disconnect closes the listener and all
// connections.
func serveInMemory(addr string, srv *server.Server) (disconnect func(), err error) {
	l, err := listen(addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	all.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			all.Go(func() { serveClient(ctx, client, srv) })
		}
	})
	return func() {
		l.Close()
		cancel()
		all.Wait()
	}, nil
}

// serveClient copies both ways until either side closes or ctx ends.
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

// hangUp tells the peer that nothing more will come. The peer may still send.
func hangUp(c net.Conn) {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite() // it fails if the peer is gone already
	}
}
