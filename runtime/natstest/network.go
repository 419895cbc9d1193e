package natstest

import (
	"errors"
	"io"
	"net"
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

// serveInMemory hands the listener's connections to srv until the listener is closed.
func serveInMemory(l net.Listener, srv *server.Server) {
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			defer client.Close()
			pipe, err := srv.InProcessConn()
			if err != nil {
				return // the server is shutting down
			}
			// A copy fails only when one side has closed. The other side is then closed too.
			go func() {
				defer pipe.Close()
				_, _ = io.Copy(pipe, client)
			}()
			_, _ = io.Copy(client, pipe)
		}()
	}
}

// hangUp tells the peer that nothing more will come. The peer may still send.
func hangUp(c net.Conn) {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite() // it fails if the peer is gone already
	}
}
