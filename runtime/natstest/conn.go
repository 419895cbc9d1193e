package natstest

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/network"
)

// connectTimeout bounds the connection handshake. It is generous because the machine may be busy.
const connectTimeout = 30 * time.Second

// Connect returns a NATS client that is connected to url and is closed when the test ends. By
// default, the client reconnects every 20 ms without limit and discards asynchronous errors; opts
// override these defaults. Connect also works on the in-memory network of [FakeTime].
func Connect(t testing.TB, url string, opts ...nats.Option) *nats.Conn {
	t.Helper()
	options := append([]nats.Option{
		nats.Name(t.Name()),
		nats.Timeout(connectTimeout),
		nats.MaxReconnects(-1),
		nats.ReconnectWait(20 * time.Millisecond),
		nats.ReconnectJitter(0, 0),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}),
	}, opts...)
	nc, err := network.ConnectNATS(url, options...)
	if err != nil {
		t.Fatalf("natstest: connect to %s: %v", url, err)
	}
	t.Cleanup(nc.Close)
	return nc
}
