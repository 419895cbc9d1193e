package bench

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

func TestAwaitLastEvent(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		js, err := jetstream.New(natstest.Connect(t, natstest.Start(t).URL()))
		if err != nil {
			t.Fatal(err)
		}
		keys := wire.KeySubject(wire.BucketWanted, "*")
		wanted, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "wanted", Subjects: []string{keys}})
		if err != nil {
			t.Fatal(err)
		}
		copyChanges := func(on bool) jetstream.Stream {
			config := jetstream.StreamConfig{Name: "events", Subjects: []string{"unused"}}
			if on {
				config.Sources = []*jetstream.StreamSource{{
					Name: "wanted", SubjectTransforms: []jetstream.SubjectTransformConfig{{Source: keys, Destination: eventSubject("{{wildcard(1)}}")}},
				}}
			}
			s, err := js.CreateOrUpdateStream(t.Context(), config)
			if err != nil {
				t.Error(err)
			}
			return s
		}
		events := copyChanges(true)
		// waitAfter changes hives, and returns how long awaitLastEvent then takes.
		waitAfter := func(changed ...string) time.Duration {
			for _, hive := range changed {
				if _, err := js.Publish(t.Context(), wire.KeySubject(wire.BucketWanted, hive), nil); err != nil {
					t.Fatal(err)
				}
			}
			began := time.Now()
			awaitLastEvent(t.Context(), wanted, events, []string{"a", "b", "unchanged"})
			return time.Since(began).Truncate(time.Second)
		}
		if took := waitAfter("b", "foreign"); took != 0 {
			t.Errorf("waited %v for a prompt event", took)
		}
		copyChanges(false)
		if took := waitAfter("a", "b"); took != 10*time.Second {
			t.Errorf("gave up after %v, want 10s", took)
		}
		time.AfterFunc(3*time.Second, func() { copyChanges(true) })
		if took := waitAfter(); took != 3*time.Second {
			t.Errorf("waited %v for an event that takes 3s", took)
		}
	})
}
