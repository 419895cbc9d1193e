package acceptance

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus"

	"muster/cmd/muster/functions"
	"muster/edge/sled"
	"muster/functions/join/machine"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// BenchmarkRack_AddOneTo31 has server, replica and sleds in this process. A rack has subnets for 224 rounds: give -benchtime 20x.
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
	if _, err := bus.Serve(b.Context(), functions.Serving(functions.Process{Bus: bus, Log: log}, []string{wire.Join})[0], prometheus.NewRegistry()); err != nil {
		b.Fatal(err)
	}
	var running sync.WaitGroup
	for _, serial := range all {
		c := sled.Config{Baseboard: board(serial), Dir: b.TempDir(), Bus: connect(), Log: log}
		running.Go(func() { _ = sled.Run(b.Context(), c) })
	}
	b.Cleanup(running.Wait)
	events := make(chan *nats.Msg, 1024)
	if _, err := nc.ChanSubscribe(wire.EventSubject("rack", "r1"), events); err != nil {
		b.Fatal(err)
	}
	do := func(op, body string) (revisions int) {
		ask(b, nc, "muster.join."+op+".r1", body).ok(b)
		for {
			select {
			case m := <-events:
				revisions++
				if r, err := machine.Codec.Decode(m.Data); err == nil && r.State == machine.Initialized {
					return revisions
				}
			case <-time.After(startLimit):
				b.Fatal(op, "does not end")
			}
		}
	}
	do("initialize", joinBody("172.20.15.22", all[:31]...))
	most := 0
	for b.Loop() {
		most = max(most, do("members", membersBody(all...)))
		b.StopTimer()
		do("members", membersBody(all[:31]...))
		b.StartTimer()
	}
	b.ReportMetric(float64(most), "revisions")
}
