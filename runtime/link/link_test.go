package link

import (
	"log/slog"
	"testing"
	"time"

	"muster/runtime/natstest"
	"muster/wire"
)

// A graceful shutdown waits for the connection's subscription count to drop, so a request during
// that wait must not add a subscription.
func TestLink_SubscribesToRepliesWhenDialing(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := New(slog.New(slog.DiscardHandler), func(bool) {})
		if err := l.Dial(t.Name(), URL(natstest.Start(t).URL())); err != nil {
			t.Fatal(err)
		}
		defer l.Close(t.Context())
		before := l.NC.NumSubscriptions()
		if _, err := l.NC.Request(wire.APIUserInfo, nil, 10*time.Second); err != nil {
			t.Fatal(err)
		}
		if now := l.NC.NumSubscriptions(); now != before {
			t.Errorf("the connection has %d subscriptions, and had %d before the first request", now, before)
		}
	})
}
