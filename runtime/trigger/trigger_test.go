package trigger

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/kv"
	"muster/runtime/link"
	"muster/runtime/natstest"
	"muster/runtime/queue"
	"muster/runtime/spec"
	"muster/wire"
)

const limit = 30 * time.Second

// startTriggers starts a server and consumes the triggers of a function with one op, "set".
func startTriggers(t *testing.T, serve func(in *spec.Inbound, d *Delivery)) (*Triggers, *kv.Account) {
	url := natstest.Start(t).URL()
	l := link.New(slog.New(slog.DiscardHandler), func(bool) {})
	if err := l.Dial(t.Name(), link.URL(url)); err != nil {
		t.Fatal(err)
	}
	fn := &spec.Function{Name: "declare", Ops: []spec.Op{{Name: "set", Changes: true}}}
	a := kv.NewAccount(l, natstest.Copies(url, 1))
	q := New(fn, a, l.Log, new(Counts), func(_ *spec.Op, in *spec.Inbound, d *Delivery) { serve(in, d) })
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		q.Run(ctx, false)
	}()
	t.Cleanup(func() {
		stop()
		<-ended
		if !t.Failed() { // after a failure, a delivery may never finish
			q.Wait()
		}
		_ = l.Close(context.Background())
	})
	return q, a
}

func publish(t *testing.T, q *Triggers, id, data string) {
	t.Helper()
	m := nats.NewMsg(wire.TriggerSubject("declare", "set"))
	m.Data = []byte(`{"specversion":"1.0","source":"/test","type":"t","id":"` + id + `","data":` + data + `}`)
	natstest.Eventually(t, limit, "the stream accepts the trigger", func() bool {
		_, err := q.link.JS.PublishMsg(t.Context(), m)
		return err == nil
	})
}

// The triggers stream is recreated while a trigger is in progress. A new trigger then has the same
// sequence, and the old trigger's ack must not settle it.
func TestTriggers_AckFromADeletedStreamIsSuppressed(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		old, tried := make(chan *Delivery, 1), make(chan *Delivery, 99)
		q, _ := startTriggers(t, func(in *spec.Inbound, d *Delivery) {
			if strings.Contains(string(in.Data), "old") {
				old <- d
				return
			}
			tried <- d
		})
		publish(t, q, "1", `{"old":true}`)
		first, made := <-old, q.stream.Made()
		if err := q.link.JS.DeleteStream(t.Context(), wire.StreamTriggers); err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, limit, "the stream is recreated", func() bool { return !q.stream.Made().Equal(made) })
		publish(t, q, "2", `{}`)
		(<-tried).Fail(wire.Errorf(wire.Unavailable, "not now"))
		first.Succeed()
		if q.counts.Applied.Load() != 1 {
			t.Error("the old trigger did not finish")
		}
		select {
		case d := <-tried:
			d.Succeed()
		case <-time.After(limit):
			t.Error("the new trigger was not redelivered")
		}
	})
}

// A replica that was stalled for so long that another replica may own its trigger does not apply,
// dead-letter or acknowledge the trigger.
func TestTriggers_StalledReplicaAbandonsItsTrigger(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		taken := make(chan *Delivery, 9)
		q, account := startTriggers(t, func(_ *spec.Inbound, d *Delivery) { taken <- d })
		publish(t, q, "1", `{}`)
		d := <-taken
		d.Sign.Add(-int64(queue.AckWait)) // simulates a stall
		if d.Owned() {
			t.Error("the trigger still counts as owned")
		}
		d.Fail(wire.Errorf(wire.InvalidRequest, "an outdated failure"))
		q.mu.Lock()
		if len(q.active) != 0 {
			t.Error("the trigger was not abandoned")
		}
		q.mu.Unlock()
		if err := q.link.NC.Flush(); err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, limit, "the dead-letter stream exists", func() bool { return account.Stream(spec.Dead).Usable() == nil })
		for stream, want := range map[string]uint64{wire.StreamTriggers: 1, wire.StreamDead: 0} {
			s, err := q.link.JS.Stream(t.Context(), stream)
			if err != nil {
				t.Fatal(err)
			}
			if got := s.CachedInfo().State.Msgs; got != want {
				t.Errorf("%s has %d messages, want %d", stream, got, want)
			}
		}
		(<-taken).Succeed() // the trigger is redelivered
	})
}
