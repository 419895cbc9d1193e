package natstest

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

// connectLimit is how long a handshake may take. It is generous because the machine may be busy.
const connectLimit = 30 * time.Second

// Dial returns a function that connects to url, for runtime.Options. Unlike nats.Connect it also
// works in [FakeTime].
func Dial(url string) func(...nats.Option) (*nats.Conn, error) {
	return func(opts ...nats.Option) (*nats.Conn, error) {
		defaults := []nats.Option{nats.Timeout(connectLimit)}
		if network := memory.Load(); network != nil {
			defaults = []nats.Option{nats.SetCustomDialer(memoryDialer{network})}
		}
		return nats.Connect(url, append(defaults, opts...)...)
	}
}

// Connect returns a connected client that is closed when the test ends. It
// reconnects for ever and quickly, and keeps asynchronous errors to itself; opts
// come after these defaults and so win over them.
func Connect(t testing.TB, url string, opts ...nats.Option) *nats.Conn {
	t.Helper()
	all := append([]nats.Option{
		nats.Name(t.Name()),
		nats.MaxReconnects(-1),
		nats.ReconnectWait(20 * time.Millisecond),
		nats.ReconnectJitter(0, 0),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}),
	}, opts...)
	nc, err := Dial(url)(all...)
	if err != nil {
		t.Fatalf("natstest: connect to %s: %v", url, err)
	}
	t.Cleanup(nc.Close)
	return nc
}
