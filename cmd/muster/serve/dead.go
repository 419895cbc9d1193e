package serve

import (
	"context"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/prometheus/client_golang/prometheus"

	"muster/runtime/link"
	"muster/wire"
)

var deadDesc = prometheus.NewDesc("muster_dead_triggers", "Triggers that failed for good, and were not replayed.", nil, nil)

// deadTriggers counts them when it is scraped. While it cannot, the gauge is absent, which is not 0.
type deadTriggers struct{ nc *nats.Conn }

func (deadTriggers) Describe(to chan<- *prometheus.Desc) { to <- deadDesc }

func (d deadTriggers) Collect(to chan<- prometheus.Metric) {
	js, err := jetstream.New(d.nc)
	if err != nil || !d.nc.IsConnected() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), link.LookTimeout)
	defer cancel()
	if stream, err := js.Stream(ctx, wire.StreamDead); err == nil {
		to <- prometheus.MustNewConstMetric(deadDesc, prometheus.GaugeValue, float64(stream.CachedInfo().State.Msgs))
	}
}
