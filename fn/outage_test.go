package fn_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/banktest"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// During the outage, sends wait in the outbox and in the triggers stream, some of them applied but
// not acknowledged. It outlasts the idempotency records of requests and the stream's deduplication.
func TestTransfersAreExactAcrossAnOutageOfAnHour(t *testing.T) {
	tier.Slow(t)
	inWorld(t, transferAcrossAnOutage)
}

func TestTransfersThroughTheOutboxAreExactAcrossAnOutageOfAnHour(t *testing.T) {
	tier.Full(t)
	inWorld(t, func(t *testing.T, w *world) {
		w.reportReleasedReplica("bank")
		transferAcrossAnOutage(t, w)
	})
}

func transferAcrossAnOutage(t *testing.T, w *world) {
	replicas := []*replica{start(w, banktest.New()), start(w, banktest.New())}
	load := banktest.StartLoad(t.Context(), natstest.Connect(t, w.server.URL(), nats.MaxReconnects(-1)), time.Second)
	time.Sleep(3 * time.Second)
	replicas[0].kill()
	replicas[0] = start(w, banktest.New())
	time.Sleep(3 * time.Second)
	// A request may be repeated for only 10 minutes, so the callers finish first.
	load.Stop()
	w.expect(`{"balance":-5}`, "bank.transfer.last", `{"to":"first","amount":5}`)
	w.await(`"balance":5}`, "bank.view.first")
	for _, r := range replicas {
		r.proxy.Cut()
	}
	unpurged, timers := len(w.messages("KV_muster_fn_bank", "$KV.muster_fn_bank._work.>")), len(w.messages("KV_muster_fn_bank", "$KV.muster_fn_bank._timer.>"))
	unpurged += len(w.messages("KV_muster_fn_bank", "$KV.muster_fn_bank._out.*"))
	if unpurged == 0 || timers == 0 || load.Check() == nil {
		t.Fatalf("the outage interrupts nothing: %d sends, %d timers", unpurged, timers)
	}
	replicas[0].stop()
	w.server.Stop()
	time.Sleep(time.Hour)
	w.server.Up()
	start(w, banktest.New()) // it publishes the outbox again
	replicas[1].proxy.Heal()
	w.eventually("the balances are exact", func() bool { return load.Check() == nil })
	time.Sleep(time.Minute)
	must(t, load.Check())
	w.expect(`"balance":5}`, "bank.view.first", "")
	if n := len(w.deadLetters()) + len(w.messages(wire.StreamTriggers, ">")); n > 0 || load.Done.Load() < 200 {
		t.Errorf("%d triggers are left or dead after %d transfers", n, load.Done.Load())
	}
}

// A trigger from any other publisher would be dead-lettered after 20 deliveries.
func TestSendsRetryWithoutACount(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", nil))
		start(w, newForwarder())
		bucket, err := w.js.Stream(t.Context(), "KV_muster_fn_count")
		must(t, err)
		setLimit := func(bytes int64) {
			config := bucket.CachedInfo().Config
			config.MaxBytes, config.Metadata = bytes, nil // without a quota, the registry does not grow it
			_, err := w.js.UpdateStream(t.Context(), config)
			must(t, err)
		}
		setLimit(1)
		w.expect("{}", "forward.do.k", by(3))
		time.Sleep(11 * time.Minute)
		if problems := w.status("count").Problems; len(problems) == 0 {
			t.Error("the registry shows no problem")
		}
		setLimit(1 << 20)
		w.await(`"value":3}`, "count.view.k")
	})
}

func TestErrorsOfChangesHaveAnOutcome(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		r := start(w, banktest.New())
		w.expect(`"outcome":"not_applied"`, "bank.credit.a", `{"amount":"five"}`)
		w.expect(`"balance":5`, "bank.credit.a", `{"amount":5}`)
		r.proxy.OnClientBytes(func(b []byte) {
			if bytes.Contains(b, []byte("PUB $KV.muster_fn_bank.a ")) {
				r.proxy.DropToClient(true)
			}
		})
		w.expect(`"outcome":"unknown"`, "bank.credit.a", `{"amount":5}`)
		r.proxy.OnClientBytes(nil)
		r.proxy.DropToClient(false)
		w.server.DisableJetStream()
		time.Sleep(10 * time.Second)
		w.expect(`"outcome":"not_applied"`, "bank.credit.a", `{"amount":5}`)
	})
}
