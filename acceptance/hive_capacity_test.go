package acceptance

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// Every hive needs a consumer on the bucket of declarations. An older release created that bucket
// without a consumer limit, to which nats-server 2.15 applies a default of 1,000. Status names the
// command that raises the limit, and the limit of a new bucket is high enough.
func TestConsumerLimit_MoreThanAThousandHivesCanWatch(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.StartOne(t)
		serveProcess(t, s.URL())
		nc := natstest.Connect(t, s.URL())
		js, _ := jetstream.New(nc)
		created := wantedBucket(t, nc).stream().CachedInfo().Config
		setLimit := func(limit int) {
			c := created
			c.MaxConsumers = limit
			if _, err := js.UpdateStream(testContext(t), c); err != nil {
				t.Fatal(err)
			}
		}
		watch := func(n int) (accepted int) {
			for range n {
				c := jetstream.ConsumerConfig{MemoryStorage: true, InactiveThreshold: time.Hour}
				if _, err := js.CreateConsumer(testContext(t), created.Name, c); err == nil {
					accepted++
				}
			}
			return accepted
		}
		status := []string{"status", "--nats", s.URL()}

		setLimit(-1)
		if n := watch(1050); n > 1000 {
			t.Errorf("the server accepted %d consumers, so it has no default limit", n)
		}
		waitStatusOutput(t, status, 1, "nats stream edit "+wire.BucketStream(wire.BucketWanted)+" --max-consumers")

		setLimit(created.MaxConsumers)
		if n := watch(50); n != 50 {
			t.Errorf("a new bucket accepted only %d more consumers", n)
		}
		waitStatusOutput(t, status, 0, "All is well")
	})
}
