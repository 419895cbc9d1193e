package door

import (
	"errors"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/internal/fn/share"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

const limit = 4 << 20

type fixture struct {
	*Door
	js     jetstream.JetStream
	stream jetstream.Stream
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func withDoor(t *testing.T, test func(*testing.T, fixture)) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.StartOne(t)
		js, err := jetstream.New(natstest.Connect(t, node.URL()))
		must(t, err)
		stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{
			Name: wire.StreamTriggers, Subjects: []string{wire.AllTriggers()}, MaxBytes: limit, Discard: jetstream.DiscardNew,
		})
		must(t, err)
		d, err := Open(node.Server().GlobalAccount(), natstest.Connect(t, node.URL()), slog.New(slog.DiscardHandler))
		must(t, err)
		defer d.Close()
		test(t, fixture{d, js, stream})
	})
}

func (f fixture) publish(function string, bytes int, round string) error {
	msg := &nats.Msg{Subject: wire.TriggerSubject(function, "op", "k"), Header: nats.Header{share.HeaderRound: {round}}, Data: make([]byte, bytes)}
	reply, err := f.js.Conn().RequestMsg(msg, time.Minute)
	if err != nil {
		return err
	}
	return share.CheckAck(reply)
}

func TestDoor_FloodsLeaveRoomForTheFleet(t *testing.T) {
	withDoor(t, func(t *testing.T, f fixture) {
		for i := range 200 {
			must(t, f.js.Conn().Publish(wire.TriggerSubject("f"+strconv.Itoa(i%50), "op", "k"), make([]byte, 100<<10)))
		}
		time.Sleep(time.Second)
		for range 5 {
			must(t, f.publish(wire.Declare, 100<<10, ""))
		}
	})
}

func TestDoor_NothingOvertakesARefusedTriggerOfItsRound(t *testing.T) {
	withDoor(t, func(t *testing.T, f fixture) {
		must(t, f.publish("f", 600<<10, "first"))
		for _, bytes := range []int{600 << 10, 1} {
			if err := f.publish("f", bytes, "first"); err == nil || wire.AsError(err).Code != wire.Busy {
				t.Errorf("%d bytes: %v", bytes, err)
			}
		}
		must(t, f.publish("f", 1, "second"))
	})
}

func TestDoor_PassesWaitingTriggersInOrderBeforeItCloses(t *testing.T) {
	withDoor(t, func(t *testing.T, f fixture) {
		for i := range 300 {
			must(t, f.js.Conn().Publish(wire.TriggerSubject("f", "op", "k"), []byte(strconv.Itoa(i))))
		}
		must(t, f.js.Conn().Flush())
		f.Close()

		for i := range 300 {
			m, err := f.stream.GetMsg(t.Context(), uint64(i+1))
			must(t, err)
			if string(m.Data) != strconv.Itoa(i) {
				t.Fatalf("trigger %d is %s", i, m.Data)
			}
		}
		must(t, f.publish("f", 1, ""))
	})
}

func TestDoor_OddSubjectsAndAMissingStream(t *testing.T) {
	withDoor(t, func(t *testing.T, f fixture) {
		if err := f.publish(strings.Repeat("f", 4000), 1, ""); err == nil || wire.AsError(err).Code != wire.InvalidRequest {
			t.Errorf("a long subject: %v", err)
		}
		for _, subject := range []string{"muster.trigger.f", "muster.trigger.declare", "muster.trigger.*.op", "muster.trigger.Not_a_name.op"} {
			_, err := f.js.Publish(t.Context(), subject, nil)
			must(t, err)
		}

		must(t, f.js.DeleteStream(t.Context(), wire.StreamTriggers))
		if err := f.publish("f", 1, ""); !errors.Is(err, nats.ErrNoResponders) {
			t.Errorf("without the stream: %v", err)
		}
	})
}

func TestDoor_RecordsAPlainTriggerThatTheStreamNeverAnswers(t *testing.T) {
	withDoor(t, func(t *testing.T, f fixture) {
		_, err := f.js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: custom.Bucket("f")})
		must(t, err)
		config := f.stream.CachedInfo().Config
		config.NoAck = true
		_, err = f.js.UpdateStream(t.Context(), config)
		must(t, err)

		must(t, f.js.Conn().Publish(wire.TriggerSubject("f", "op", "k"), nil))
		time.Sleep(2 * outagePatience)

		// The registry's bucket has been unavailable too.
		registry, err := f.js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: wire.BucketFunctions, LimitMarkerTTL: time.Minute})
		must(t, err)
		natstest.Eventually(t, time.Minute, "the loss is recorded", func() bool {
			_, err := registry.Get(t.Context(), custom.LostTriggers.Key("f"))
			return err == nil
		})
	})
}
