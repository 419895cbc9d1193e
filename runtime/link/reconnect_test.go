package link

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/runtime/natstest"
)

// gate admits clients only while it is open, and counts their attempts.
type gate struct {
	open     atomic.Bool
	attempts atomic.Int32
}

func (g *gate) Check(server.ClientAuthentication) bool {
	g.attempts.Add(1)
	return g.open.Load()
}

func TestLink_BacksOffWhileRejected(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		g := &gate{}
		g.open.Store(true)
		s := natstest.StartOne(t, natstest.WithoutJetStream(), natstest.With(func(o *server.Options) { o.CustomClientAuthentication, o.Users, o.NoAuthUser = g, nil, "" }))
		g.open.Store(false)
		l := New(slog.New(slog.DiscardHandler), func(bool) {})
		if err := l.Dial("test", URL(s.URL())); err != nil {
			t.Fatal(err)
		}
		defer l.Close(t.Context())
		for _, phase := range []string{"before its first connection", "after a revocation"} {
			g.attempts.Store(0)
			time.Sleep(35 * time.Second)
			if n := g.attempts.Load(); n < 5 || n > 10 {
				t.Errorf("%s: %d attempts in 35 s", phase, n)
			}
			g.open.Store(true)
			natstest.Eventually(t, maxRejectedDelay+time.Second, "the link connects", l.NC.IsConnected)
			g.open.Store(false)
			if err := l.NC.ForceReconnect(); err != nil {
				t.Fatal(err)
			}
		}
	})
}
