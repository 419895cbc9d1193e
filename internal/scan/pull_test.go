package scan

import (
	"context"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

// creator replaces the creation of consumers.
type creator struct {
	jetstream.JetStream
	create func(jetstream.ConsumerConfig)
}

func (c creator) CreateConsumer(_ context.Context, _ string, config jetstream.ConsumerConfig) (jetstream.Consumer, error) {
	c.create(config)
	return nil, nil //nolint:nilnil // Pull ignores the consumer
}

func TestPullSkipsNoMessage(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		must := func(_ any, err error) {
			if err != nil {
				t.Error(err)
			}
		}
		nc := natstest.Connect(t, natstest.StartOne(t).URL())
		js, _ := jetstream.New(nc) // only an option can be invalid
		must(js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"k", "other"}}))
		for _, subject := range []string{"k", "k", "other", "k"} {
			must(js.Publish(t.Context(), subject, nil))
		}
		create := func(c jetstream.ConsumerConfig) { must(js.CreateConsumer(t.Context(), "S", c)) }
		for name, c := range map[string]struct {
			create func(jetstream.ConsumerConfig)
			want   []uint64 // nil for an error
		}{
			"prompt": {create, []uint64{2, 4}},
			"late":   {func(c jetstream.ConsumerConfig) { time.AfterFunc(20*time.Millisecond, func() { create(c) }) }, []uint64{2, 4}},
			"absent": {func(jetstream.ConsumerConfig) {}, nil},
			"loses-a-message": {func(c jetstream.ConsumerConfig) {
				create(c)
				must(nc.Request(wire.APIConsumerNext("S", c.Name), nil, time.Second))
			}, nil},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			var got []uint64
			err := Pull(ctx, creator{js, c.create}, "S", name, "k", 1, func(r wire.Revision) bool {
				got = append(got, r.Revision)
				return true
			})
			if cancel(); (err != nil) != (c.want == nil) || !slices.Equal(got, c.want) {
				t.Errorf("%s: got %v with the error %v", name, got, err)
			}
		}
	})
}
