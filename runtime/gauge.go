package runtime

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// scrapeTimeout is how long a Prometheus scrape waits for a gauge's value to be computed.
const scrapeTimeout = 3 * time.Second

// gaugeCollector exports a [Gauge], such as the number of racks in each state, to Prometheus. The
// gauge has one label, and a series for each of its Values. The collector calls the gauge's Count
// function on every scrape. If Count fails, the series are omitted, not reported as 0.
type gaugeCollector struct {
	Gauge
	desc *prometheus.Desc
}

func newGaugeCollector(g Gauge) gaugeCollector {
	return gaugeCollector{g, prometheus.NewDesc(g.Name, g.Help, []string{g.Label}, nil)}
}

func (c gaugeCollector) Describe(ch chan<- *prometheus.Desc) { ch <- c.desc }

func (c gaugeCollector) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	counts, err := c.Count(ctx)
	if err != nil {
		return
	}
	for _, value := range c.Values {
		ch <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, float64(counts[value]), value)
	}
}
