package acceptance

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

// This file holds the trigger workload and the throughput measurement of TestClusterFaults.

// triggersPerHive is how many triggers go to one hive. Each declares a different agent.
const triggersPerHive = 200

// publishTriggers publishes triggers until the test stops. It publishes every second trigger twice
// with the same id, to test deduplication.
func (w *clusterFaultTest) publishTriggers() error {
	js, err := jetstream.New(w.nc(3))
	if err != nil {
		return err
	}
	return w.loop(50*time.Millisecond, func(n int) error {
		id := fmt.Sprint(n)
		m := nats.NewMsg(wire.TriggerSubject(wire.Declare, "set", fmt.Sprintf("triggered%d", n/triggersPerHive), "a"+id))
		m.Data = []byte(stateBody("up"))
		for name, value := range map[string]string{"specversion": "1.0", "id": id, "source": "/whole", "type": "t"} {
			m.Header["ce-"+name] = []string{value}
		}
		for stored, end := 0, time.Now().Add(recoveryLimit); stored < 1+n%2; {
			ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
			_, err := js.PublishMsg(ctx, m)
			cancel()
			switch {
			case err == nil:
				stored++
			case time.Now().After(end):
				return fmt.Errorf("publish trigger %d: %w", n, err)
			}
		}
		w.triggered = n + 1
		return nil
	})
}

// logThroughput measures and logs the rate of declare.set requests on a new single server and on
// the test's cluster.
func (w *clusterFaultTest) logThroughput() {
	single := startServers(w.t, 1)
	replica := serveProcess(w.t, single[0].url)
	for _, m := range []struct {
		name, url string
	}{{"one server", single[0].url}, {"three servers", w.url}} {
		const callers, duration = 64, 3 * time.Second
		nc := natstest.Connect(w.t, m.url)
		var done, failed atomic.Int64
		var wg sync.WaitGroup
		began := time.Now()
		for i := range callers {
			wg.Go(func() {
				for n := 0; time.Since(began) < duration; n++ {
					a, err := tryRequest(nc, faultReplyWait, fmt.Sprintf("muster.declare.set.speed%d.a", i), stateBody([]string{"up", "paused"}[n%2]))
					if err != nil || a.failure != nil {
						failed.Add(1)
					} else {
						done.Add(1)
					}
				}
			})
		}
		wg.Wait()
		w.t.Logf("throughput on %s, each write synced to disk: %.0f declarations/s of %d callers (%d failed)",
			m.name, float64(done.Load())/time.Since(began).Seconds(), callers, failed.Load())
	}
	replica.killAndCheckLog()
	single[0].kill()
}
