package kv

import (
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/link"
	"muster/runtime/natstest"
)

func TestMaxFileStore_IsMeasuredAgainWhenReservationsChange(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		const limit, reserved = 8 << 20, 2 << 20
		s := natstest.StartOne(t, natstest.With(func(o *server.Options) { o.JetStreamMaxStore = limit })) // a cluster cannot be measured
		l, err := link.Over(natstest.Connect(t, s.URL()))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := l.MakeStream(t.Context(), jetstream.StreamConfig{Name: "S", MaxBytes: reserved}); err != nil {
			t.Fatal(err)
		}
		a := NewAccount(l, 1)
		if _, err := a.measureMaxFileStore(t.Context(), 0); err != nil { // 0 was read just before the stream was created
			t.Fatal(err)
		}
		if got, err := a.measureMaxFileStore(t.Context(), reserved); err != nil || got < limit-limit/1000 || got > limit {
			t.Errorf("measured %d bytes, %v; want %d", got, err, limit)
		}
	})
}
