package reader

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/runtime/link"
	"muster/runtime/natstest"
)

// An optional read without permission fails before its timeout and logs no permission violation.
func TestOptional_FailsImmediatelyWithoutPermission(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.StartOne(t, natstest.With(func(o *server.Options) {
			denied := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"$JS.API.CONSUMER.>"}}}
			o.Users, o.NoAuthUser = []*server.User{{Username: "reader", Password: "test", Permissions: denied}}, "reader"
		}))
		var logged bytes.Buffer
		l := link.New(slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelWarn})), func(bool) {})
		if err := l.Dial(t.Name(), link.URL(s.URL())); err != nil {
			t.Fatal(err)
		}
		r := Reader{
			Link: l, Name: "test", Stream: "S", Filter: "s.key", Optional: true, IdleTimeout: time.Second,
			OnMessage: func(*nats.Msg, *nats.MsgMetadata) error { return nil },
		}
		start := time.Now()
		if err := r.Run(t.Context(), nil); !errors.Is(err, ErrNotPermitted) {
			t.Errorf("Run: %v", err)
		}
		if err := r.CatchUp(t.Context(), 1, 1, requestTimeout, func() {}); !errors.Is(err, ErrNotPermitted) {
			t.Errorf("CatchUp: %v", err)
		}
		if took := time.Since(start); took >= requestTimeout {
			t.Errorf("took %v", took)
		}
		if err := l.Close(t.Context()); err != nil || strings.Contains(logged.String(), "CONSUMER") {
			t.Errorf("close: %v; log: %s", err, &logged)
		}
	})
}
