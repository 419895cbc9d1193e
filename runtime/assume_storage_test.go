package runtime_test

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
)

// Replicas measure max_file_store this way. Only a standalone server checks in this order.
func TestAssume_TheReservationIsCheckedBeforeTheConfig(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.StartOne(t, natstest.With(func(o *server.Options) { o.JetStreamMaxStore = 1 << 20 }))
		js, err := jetstream.New(natstest.Connect(t, s.URL()))
		if err != nil {
			t.Fatal(err)
		}
		for bytes, want := range map[int64]server.ErrorIdentifier{1 << 20: server.JSStreamInvalidConfigF, 1<<20 + 1: server.JSStorageResourcesExceededErr} {
			_, err := js.CreateStream(within(t), jetstream.StreamConfig{Name: "S", MaxBytes: bytes, MaxAge: time.Nanosecond, Duplicates: time.Hour})
			if api, ok := errors.AsType[*jetstream.APIError](err); !ok || api.ErrorCode != jetstream.ErrorCode(want) {
				t.Errorf("%d bytes: got %v, want error %d", bytes, err, want)
			}
		}
	})
}
