package serve

import (
	"context"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/prometheus/client_golang/prometheus"

	"muster/runtime/link"
	"muster/wire"
)

var deadTriggersDesc = prometheus.NewDesc("muster_dead_triggers", "Number of triggers that failed permanently and have not been replayed.", nil, nil)

// deadTriggersCollector is a Prometheus collector for the number of dead letters. It reads the size
// of the dead-letter stream on each scrape. If that fails, it omits the gauge instead of reporting
// 0.
type deadTriggersCollector struct{ nc *nats.Conn }

func (deadTriggersCollector) Describe(ch chan<- *prometheus.Desc) { ch <- deadTriggersDesc }

func (d deadTriggersCollector) Collect(ch chan<- prometheus.Metric) {
	js, err := jetstream.New(d.nc)
	if err != nil || !d.nc.IsConnected() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), link.RequestTimeout)
	defer cancel()
	if stream, err := js.Stream(ctx, wire.StreamDead); err == nil {
		ch <- prometheus.MustNewConstMetric(deadTriggersDesc, prometheus.GaugeValue, float64(stream.CachedInfo().State.Msgs))
	}
}
