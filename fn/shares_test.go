package fn_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/fn"
	"muster/internal/dial"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func (w *world) editStream(name string, edit func(*jetstream.StreamConfig)) {
	w.t.Helper()
	config := w.streamInfo(name).Config
	edit(&config)
	_, err := w.js.UpdateStream(w.t.Context(), config)
	must(w.t, err)
}

func (w *world) awaitProblemWith(function, text string) {
	w.t.Helper()
	w.eventually("status says: "+text, func() bool {
		time.Sleep(time.Second)
		return strings.Contains(fmt.Sprint(w.status(function).Problems), text)
	})
}

// storeInOutbox adds an entry to the outbox of the function "forward". Each send is given as its id and
// its other fields.
func (w *world) storeInOutbox(sends ...[2]string) {
	w.t.Helper()
	var all []string
	for _, s := range sends {
		all = append(all, fmt.Sprintf(`{"id":%q,"created":%q,"op":"add","keys":["k"],%s}`, s[0], time.Now().Format(time.RFC3339), s[1]))
	}
	deliver(w.t, w.nc, "$KV.muster_fn_forward._out."+sends[0][0], "["+strings.Join(all, ",")+"]")
}

func TestShares_OutboxKeepsOrderPastAFullTarget(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		const limit, entries = 2 << 20, 60
		w.editStream(wire.StreamTriggers, func(c *jetstream.StreamConfig) { c.MaxBytes = limit })
		start(w, newCounter("down", nil)).stop()
		start(w, newCounter("count", nil))
		start(w, newForwarder())
		w.editStream("KV_muster_fn_forward", func(c *jetstream.StreamConfig) { c.MaxBytes = 32 << 20 })

		// The backlog is larger than what the relay keeps in memory.
		large := `"queue":"down","body":{"padding":"` + strings.Repeat("x", 100<<10) + `"}`
		for i := range entries {
			w.storeInOutbox([2]string{key(2 * i), large}, [2]string{key(2*i + 1), `"queue":"down","body":{}`})
			w.storeInOutbox([2]string{"other-" + key(i), `"queue":"count","body":{"by":1}`})
		}
		w.await(fmt.Sprintf(`"value":%d}`, entries), "count.view.k")
		w.awaitProblemWith("forward", "waiting triggers of down have used up their share")
		if held := w.streamInfo(wire.StreamTriggers).State.Bytes; held > limit/4 {
			t.Errorf("one queue holds %d bytes", held)
		}
		outbox := func() []*jetstream.RawStreamMsg {
			return w.messages("KV_muster_fn_forward", "$KV.muster_fn_forward._out.*")
		}
		for _, m := range outbox() {
			if strings.Contains(m.Subject, "other-") {
				t.Fatalf("%s is published, and still takes space", m.Subject)
			}
		}

		consumer, err := w.js.Consumer(t.Context(), wire.StreamTriggers, wire.DurableTriggers("down"))
		must(t, err)
		for i := range 2 * entries {
			m, err := consumer.Next()
			must(t, err)
			if id := m.Headers().Get(wire.HeaderCEID); id != key(i) {
				t.Fatalf("send %d is %s", i, id)
			}
			must(t, m.DoubleAck(t.Context()))
		}
		w.eventually("the outbox is empty", func() bool { return len(outbox()) == 0 })
	})
}

func TestShares_FailingEffectsStopNothingElse(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		type letter struct {
			Text string `json:"text"`
		}
		const effects = 30
		var isUp atomic.Bool
		var sent atomic.Int64
		f := newCounter("count", func(c *fn.Call, _ *counter, _ add) error {
			c.Effect("mail", letter{strings.Repeat("x", 50<<10)})
			c.Send("count.add", add{1}, "sum")
			return nil
		})
		fn.Effect(f, "mail", func(context.Context, string, string, letter) error {
			if !isUp.Load() {
				return errors.New("connection refused")
			}
			sent.Add(1)
			return nil
		})
		w.editStream(wire.StreamTriggers, func(c *jetstream.StreamConfig) { c.MaxBytes = 1 << 20 })
		start(w, f)

		for i := range effects {
			w.expect("{}", "count.do."+key(i), by(0))
		}
		w.await(fmt.Sprintf(`"value":%d}`, effects), "count.view.sum")
		trigger(t, w.nc, "declare.set.h1.a", "1", `{"state":"up"}`+strings.Repeat(" ", 60<<10))
		w.await(`"up"`, "declare.view.h1")

		isUp.Store(true)
		w.eventually("every effect has run", func() bool { return sent.Load() == effects })
	}, wire.Declare)
}

func TestShares_DeadLettersStopNothingElse(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.editStream(wire.StreamDead, func(c *jetstream.StreamConfig) { c.MaxBytes = 4 << 10 })
		start(w, newCounter("count", nil))
		isDone := func() bool { return w.streamInfo(wire.StreamTriggers).State.Msgs == 0 }

		for i := range 30 {
			trigger(t, w.nc, "count.add.k", key(i), by(2e6))
		}
		w.eventually("the function's triggers are dead", isDone)
		trigger(t, w.nc, "registry.unknown.k", "1", "{}")
		w.eventually("another function's trigger is dead", isDone)
		if n := len(w.messages(wire.StreamDead, "muster.dead.registry.>")); n != 1 {
			t.Errorf("the other function has %d dead letters", n)
		}
	})
}

// holdIDs stands between a stream and its publishers, as a leader for which the first id of every
// message stays in process.
func (w *world) holdIDs(subjects string) {
	account := w.server.Server().GlobalAccount()
	must(w.t, account.AddMapping(subjects, "held."+subjects))
	must(w.t, account.AddMapping("passed."+subjects, subjects))

	firstIDs := map[string]string{}
	_, err := w.nc.Subscribe("held."+subjects, func(m *nats.Msg) {
		event, id := m.Header.Get(wire.HeaderCEID), m.Header.Get(nats.MsgIdHdr)
		if firstIDs[event] == "" {
			firstIDs[event] = id
		}
		next := &nats.Msg{Subject: "passed" + strings.TrimPrefix(m.Subject, "held"), Reply: m.Reply, Header: m.Header, Data: m.Data}
		if id != "" && id == firstIDs[event] {
			next = message(m.Reply, `{"error":{"code":409,"err_code":10158,"description":"duplicate message id is in process"}}`)
		}
		_ = w.nc.PublishMsg(next) // fails only once the test has ended
	})
	must(w.t, err)
	must(w.t, w.nc.Flush())
}

func TestStuckMessageIDBlocksNothing(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		server := natstest.StartOne(t)
		w := newWorld(t, server, natstest.Connect(t, server.URL()))
		w.serveBuiltIn(dial.Flags{NATS: server.URL()})
		start(w, subscriber("count", "in.*"))
		start(w, newForwarder())
		w.holdIDs(wire.AllTriggers())
		w.holdIDs(wire.DeadSubjects())

		for range 5 {
			w.expect("{}", "forward.do.k", by(1))
			deliver(t, w.nc, "in.k", by(10))
		}
		w.await(`"value":55}`, "count.view.k")

		trigger(t, w.nc, "count.add.k", "fails", by(2e6))
		w.awaitDeadLetter("count.add.k", "TooHigh", "too high")
		trigger(t, w.nc, "nobody.add.k", "unroutable", by(1))
		w.awaitRelayed()
		w.expect(`"changed":true`, "registry.replay.1", "")
		w.expect(`"value":55}`, "count.view.k", "")
	})
}
