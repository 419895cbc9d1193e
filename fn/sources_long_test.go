package fn_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
	"muster/wire"
)

func TestSubscribe_OnlyOneFunctionTakesASubject(t *testing.T) {
	tier.Full(t)
	inWorld(t, func(t *testing.T, w *world) {
		old := start(w, subscriber("count", "git.push.*", "in.*"))
		other := launch(w, subscriber("other", "git.>"), "")
		w.eventually("the overlap is reported", func() bool {
			status, body := other.get("/readyz")
			return status == 503 && strings.Contains(body, "overlaps those of another function")
		})
		old.stop()
		deliver(t, w.nc, "git.push.left", by(1))
		upgraded := start(w, subscriber("count", "in.*"))
		other.waitReady()
		deliver(t, w.nc, "git.push.repo", by(2))
		deliver(t, w.nc, "in.k", by(3))
		w.await(`"value":2}`, "other.view.push=2Erepo")
		w.await(`"value":3}`, "count.view.k")
		other.stop()
		upgraded.stop()
		time.Sleep(10 * time.Minute)
		w.expect(`"changed":true`, "registry.remove.other", "")
		if _, err := offer(w.nc, "git.push.repo", by(1)); !errors.Is(err, nats.ErrNoResponders) {
			t.Errorf("a removed function still takes messages: %v", err)
		}
		start(w, subscriber("count", "in.*"))
		w.awaitDeadLetter("count_jobs.unreadable_entry.for.message", wire.InvalidRequest, `does not subscribe to "git.push.left"`)
		w.awaitRelayed()
	})
}
