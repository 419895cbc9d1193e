package acceptance

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus"

	"muster/edge/sled"
	"muster/functions/join/machine"
	"muster/internal/server/builtin"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// BenchmarkRack_AddOneTo31 measures adding a sled to a rack of 31, and reports the highest number
// of revisions of the rack's record that one addition wrote. The server, the replica and the sleds
// all run in this process.
//
// Each iteration uses up a sled subnet, and a rack has enough for 224 iterations. Run it with
// -benchtime 20x.
func BenchmarkRack_AddOneTo31(b *testing.B) {
	url, log, all := natstest.Start(b).URL(), slog.New(slog.DiscardHandler), serials(32)
	connect := func() *runtime.Bus {
		bus, err := runtime.Connect(runtime.Options{Name: "bench", Dial: runtime.URL(url), Log: log})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() {
			end, cancel := context.WithTimeout(context.Background(), startLimit)
			defer cancel()
			bus.Close(end)
		})
		return bus
	}
	bus, nc := connect(), natstest.Connect(b, url)
	if _, err := bus.Serve(b.Context(), builtin.Serving(builtin.Process{Bus: bus, Log: log}, []string{wire.Join})[0], prometheus.NewRegistry()); err != nil {
		b.Fatal(err)
	}
	var running sync.WaitGroup
	for _, serial := range all {
		c := sled.Config{Baseboard: baseboard(serial), Dir: b.TempDir(), Bus: connect(), Log: log}
		running.Go(func() { _ = sled.Run(b.Context(), c) })
	}
	b.Cleanup(running.Wait)
	events := make(chan *nats.Msg, 1024)
	if _, err := nc.ChanSubscribe(wire.EventSubject("rack", "r1"), events); err != nil {
		b.Fatal(err)
	}
	// runOp sends a join request, waits until the rack is initialized, and returns the number of
	// revisions written in between.
	runOp := func(op, body string) (revisions int) {
		mustRequest(b, nc, "muster.join."+op+".r1", body).mustSucceed(b)
		for {
			select {
			case m := <-events:
				revisions++
				if r, err := machine.Codec.Decode(m.Data); err == nil && r.State == machine.Initialized {
					return revisions
				}
			case <-time.After(startLimit):
				b.Fatal(op, "did not finish")
			}
		}
	}
	runOp("initialize", joinBody("172.20.15.22", all[:31]...))
	maxRevisions := 0
	for b.Loop() {
		maxRevisions = max(maxRevisions, runOp("members", membersBody(all...)))
		b.StopTimer()
		runOp("members", membersBody(all[:31]...))
		b.StartTimer()
	}
	b.ReportMetric(float64(maxRevisions), "revisions")
}
