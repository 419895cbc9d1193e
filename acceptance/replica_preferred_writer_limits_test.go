package acceptance

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// The preferred writer's extra subscriptions never crowd out the ones that it needs. Under a low
// limit it makes none, and under a higher one it still gets most changes.
func TestReplicas_FitMaxSubscriptions(t *testing.T) {
	tier.Slow(t)
	for _, limit := range []int{200, 1000} {
		t.Run(strconv.Itoa(limit), func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				s := natstest.Start(t, natstest.With(func(o *server.Options) { o.MaxSubs = limit }))
				replicas := []*program{serveProcess(t, s.URL()), serveProcess(t, s.URL())}
				load := startWriteLoad(t, s.URL())
				for _, restart := range []bool{false, true} { // after a restart, all subscriptions are made again
					if restart {
						s.Restart()
					}
					if time.Sleep(5 * time.Second); limit >= 1000 {
						waitBusiest(t, replicas)
					}
					for _, p := range replicas {
						if status, body := p.get("/readyz"); status != 200 || strings.Contains(p.err.String(), "maximum subscriptions exceeded") {
							t.Fatalf("/readyz is %d:\n%s\n%s", status, body, p.err)
						}
					}
				}
				load.check()
			})
		})
	}
}

// `nats micro stats` adds up one reply per replica. It must count the requests that arrive on extra
// subscriptions too.
func TestReplicas_MicroStatsCountEveryRequest(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		replicas := []*program{serveProcess(t, s.URL(), "declare"), serveProcess(t, s.URL(), "declare")}
		natstest.Eventually(t, startLimit, "there is a preferred writer", func() bool { return preferredWriters(replicas) == 1 })
		time.Sleep(time.Second)
		nc := natstest.Connect(t, s.URL())
		for i := range 300 {
			mustRequest(t, nc, fmt.Sprintf("muster.declare.set.h%d.a", i), stateBody("up")).mustSucceed(t)
		}
		for range 20 {
			mustRequest(t, nc, "muster.declare.set.h1.a", "{}").mustFailWith(t, wire.InvalidRequest)
		}
		replies, err := nc.SubscribeSync(nc.NewInbox())
		if err == nil {
			err = nc.PublishRequest("$SRV.STATS.muster-declare", replies.Subject, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		requests, failed, most := 0, 0, 0
		for range replicas {
			var stats struct {
				Endpoints []microEndpoint `json:"endpoints"`
			}
			m, err := replies.NextMsg(startLimit)
			if err != nil || json.Unmarshal(m.Data, &stats) != nil {
				t.Fatalf("no valid STATS reply: %v", err)
			}
			for _, e := range stats.Endpoints {
				requests, failed, most = requests+*e.Requests, failed+*e.Errors, max(most, *e.Requests)
			}
		}
		if requests != 320 || failed != 20 || most < 300 {
			t.Errorf("STATS count %d requests and %d errors, want 320 and 20; the preferred writer has %d", requests, failed, most)
		}
	})
}
