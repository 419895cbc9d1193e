package fn_test

import (
	"strings"
	"testing"
	"time"

	"muster/internal/custom"
	"muster/internal/testing/tier"
)

func TestSubscribe_StreamGrowsWithinTheQuota(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		const quota = 40_000_000
		stream, body := custom.SourceStream("count"), strings.Repeat(" ", 1_000_000)
		start(w, subscriber("count", "in.*")).stop()
		w.expect("bytes", "registry.quota.count", ofSize(quota))

		for range 15 {
			deliver(t, w.nc, "in.k", body)
		}
		w.eventually("the stream grows while the function is down", func() bool { return w.usage(stream).Limit == quota })

		w.expect("bytes", "registry.quota.count", ofSize(2*quota))
		for range 5 {
			deliver(t, w.nc, "in.k", body)
		}
		began := time.Now()
		launch(w, subscriber("count", "other"), "") // it relays none of the messages
		w.eventually("the stream grows again", func() bool { return w.usage(stream).Limit > quota })
		if took := time.Since(began); took > time.Second {
			t.Errorf("a starting replica has it grown after %v", took)
		}
	})
}
