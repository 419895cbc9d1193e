package acceptance

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

const smallStore = 8 << 20

var withSmallStore = natstest.With(func(o *server.Options) { o.JetStreamMaxStore = smallStore })

func eventsStreamInfo(t *testing.T, nc *nats.Conn) (js jetstream.JetStream, info *jetstream.StreamInfo) {
	t.Helper()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	natstest.Eventually(t, startLimit, "the events stream to answer", func() bool {
		s, err := js.Stream(t.Context(), wire.StreamEvents)
		if err == nil {
			info = s.CachedInfo()
		}
		return err == nil
	})
	return js, info
}

func TestStorage_EventsLeaveRoomAndStatusWarns(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.StartOne(t, withSmallStore) // only a standalone server's limit is measured
		replica, nc := serveProcess(t, s.URL()), natstest.Connect(t, s.URL())
		status := []string{"status", "--nats", s.URL()}
		waitStatusOutput(t, status, 0, `^All is well\.`, `storage .*0% of 8 MiB`)

		// The records take 5 MB. With all their events they would not fit.
		for i := range 620 {
			body := fmt.Sprintf(`{"state":"up","config":{"padding":%q}}`, strings.Repeat("x", 8000))
			mustRequest(t, nc, fmt.Sprintf("muster.declare.set.h%d.web", i), body).mustSucceed(t)
		}
		natstest.Eventually(t, startLimit, "the newest events to replace the oldest", func() bool {
			_, events := eventsStreamInfo(t, nc)
			return events.State.LastSeq == 620 && events.State.FirstSeq > 1
		})
		waitStatusOutput(t, status, 1, `server +nearly full +8\d% of 8 MiB`)
		natstest.Eventually(t, startLimit, "the metrics to show the same", func() bool {
			metrics := series(t, replica)
			used, _ := strconv.ParseFloat(metrics[`muster_storage_used_bytes{scope="server"}`], 64)
			limit, _ := strconv.ParseFloat(metrics[`muster_storage_limit_bytes{scope="server"}`], 64)
			return used > 0.8*limit && used < 0.9*limit && metrics["muster_ready"] == "1"
		})
	})
}

func TestStorage_ASmallAccount(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.StartOne(t) // the limit is set inside the server
		limits := server.JetStreamAccountLimits{MaxStore: smallStore, MaxMemory: -1, MaxStreams: -1, MaxConsumers: -1, MaxAckPending: -1}
		if err := s.Server().GlobalAccount().UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{"": limits}); err != nil {
			t.Fatal(err)
		}
		serveProcess(t, s.URL())
		js, events := eventsStreamInfo(t, natstest.Connect(t, s.URL()))
		if limit := events.Config.MaxBytes; limit < smallStore/5 || limit > smallStore/4 {
			t.Errorf("the events may take %d of %d bytes", limit, smallStore)
		}
		status := []string{"status", "--nats", s.URL()}
		waitStatusOutput(t, status, 0, `storage +1 account limit \(0% of 8 MiB used\)\n`)

		events.Config.MaxBytes = -1 // as older releases made it
		if _, err := js.UpdateStream(t.Context(), events.Config); err != nil {
			t.Fatal(err)
		}
		waitStatusOutput(t, status, 0, "MUSTER_EVENTS +unlimited")

		events.Config.Discard = jetstream.DiscardNew // requests still work, but /readyz fails
		if _, err := js.UpdateStream(t.Context(), events.Config); err != nil {
			t.Fatal(err)
		}
		waitStatusOutput(t, status, 1, "^Replicas need attention", "not ready +stream MUSTER_EVENTS")
	})
}

func TestStorage_ASmallClusterOfUnknownSize(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := natstest.StartCluster(t, 3, natstest.With(func(o *server.Options) { o.JetStreamMaxStore = 64 << 20 }))
	serveProcess(t, c.URL(), "--replicas", "3")
	if _, events := eventsStreamInfo(t, natstest.Connect(t, c.URL())); events.Config.MaxBytes != 6<<20 {
		t.Errorf("the events may take %d bytes", events.Config.MaxBytes)
	}
	waitStatusOutput(t, []string{"status", "--nats", c.URL()}, 0, "as far as it could be checked", "--max-file-store")
}
