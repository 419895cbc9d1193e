package acceptance

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestRolloutLong_EightHundredHivesUnderKills(t *testing.T) {
	tier.Full(t)
	t.Parallel()
	rollUnderKills(t, 800, 40, 100)
}

func TestRolloutLong_HundredThousandHives(t *testing.T) {
	tier.Full(t)
	const hives = 100_000
	url := natstest.Start(t).URL()
	serveProcess(t, url, "declare", "rollout")
	a := &fakeFleet{t: t, nc: natstest.Connect(t, url)}
	declareMany(t, a.nc, hives)
	began := time.Now()
	var dry wire.RolloutStarted
	a.request("rollout.start.r", `{"all":true,"agents":{"web":{"patch":{"v":2}}},"dry_run":true}`).mustDecode(t, &dry)
	if t.Logf("previewed in %s", time.Since(began)); len(dry.Preview.Changes) != 1 || dry.Preview.Changes[0].Count != hives {
		t.Errorf("%+v", dry.Preview)
	}
	began = time.Now()
	a.startRollout(`"max_off":1000`)
	t.Logf("started in %s", time.Since(began))
	a.waitStatus("a pass over all hives", func(s wire.RolloutStatus) bool { return s.Silent == hives })
	js, _ := jetstream.New(a.nc)
	kv, err := js.KeyValue(testContext(t), wire.BucketRollouts)
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"r", wire.RolloutBlockKey("r", 0)} {
		all, err := kv.History(testContext(t), key)
		if err != nil {
			t.Fatal(err)
		}
		size := len(all[len(all)-1].Value())
		if t.Logf("%s has %d bytes and %d revisions after %s", key, size, len(all), time.Since(began)); size > 64<<10 || key != "r" && len(all) > 1 {
			t.Fail()
		}
	}
}

// Every report is stale when the server returns. No hive may then be treated as silent and bypass
// the failure budget.
func TestRolloutLong_TheServerIsDownUntilReportsAreStale(t *testing.T) {
	tier.Full(t)
	t.Parallel()
	server := natstest.Start(t)
	serveProcess(t, server.URL(), "declare", "rollout")
	var away atomic.Bool
	a := startFakeFleet(t, server.URL(), 12, func(int, bool, time.Duration) string { return map[bool]string{true: silent}[away.Load()] })
	a.startRollout(`"max_off":2,"healthy_for":"500ms"`)
	a.waitStatus("some hives", func(s wire.RolloutStatus) bool { return s.Done >= 2 })
	away.Store(true)
	server.Stop()
	<-time.After(wire.ReportStale + time.Second)
	server.Up()
	a.waitStatus("a pass over stale reports", func(s wire.RolloutStatus) bool { return s.Silent > 0 })
	<-time.After(3 * time.Second)
	away.Store(false)
	a.waitState(wire.RolloutDone)
	a.checkPacing(1, 2, 500*time.Millisecond)
}
