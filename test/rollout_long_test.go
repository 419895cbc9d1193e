//go:build long

package test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

func TestRolloutLong_EveryReplicaIsDownForAMinute(t *testing.T) {
	t.Parallel()
	rollOverOutage(t, time.Minute)
}

func TestRolloutLong_EightHundredHivesUnderKills(t *testing.T) {
	t.Parallel()
	rollUnderKills(t, 800, 20)
}

func TestRolloutLong_HundredThousandHives(t *testing.T) {
	const hives = 100_000
	url := natstest.Start(t).URL()
	serveProcess(t, url, "declare", "rollout")
	a := &apiary{t: t, nc: natstest.Connect(t, url)}
	declareMany(t, a.nc, hives)
	began := time.Now()
	a.start(`"max_off":1000`)
	t.Logf("started in %s", time.Since(began))
	a.until("a look at all", func(s wire.RolloutStatus) bool { return s.Silent == hives })
	js, _ := jetstream.New(a.nc)
	kv, err := js.KeyValue(ctx(t), wire.BucketRollouts)
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"r", wire.RolloutBlockKey("r", 0)} {
		all, err := kv.History(ctx(t), key)
		if err != nil {
			t.Fatal(err)
		}
		size := len(all[len(all)-1].Value())
		if t.Logf("%s has %d bytes and %d revisions after %s", key, size, len(all), time.Since(began)); size > 64<<10 || key != "r" && len(all) > 1 {
			t.Fail()
		}
	}
}
