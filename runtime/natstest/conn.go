package natstest

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/network"
)

// connectLimit is how long a handshake may take. It is generous because the machine may be busy.
const connectLimit = 30 * time.Second

// Connect returns a connected client that is closed when the test ends. It
// reconnects for ever and quickly, and keeps asynchronous errors to itself; opts
// come after these defaults and so win over them.
func Connect(t testing.TB, url string, opts ...nats.Option) *nats.Conn {
	t.Helper()
	all := append([]nats.Option{
		nats.Name(t.Name()),
		nats.Timeout(connectLimit),
		nats.MaxReconnects(-1),
		nats.ReconnectWait(20 * time.Millisecond),
		nats.ReconnectJitter(0, 0),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}),
	}, opts...)
	nc, err := network.ConnectNATS(url, all...)
	if err != nil {
		t.Fatalf("natstest: connect to %s: %v", url, err)
	}
	t.Cleanup(nc.Close)
	return nc
}
