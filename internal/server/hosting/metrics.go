package hosting

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// This file adds up the metrics of a function's replicas. If each start reset the counters, a function
// that gets one request at a time would have a rate of 0.

type metrics struct {
	mu      sync.Mutex
	totals  map[string]series // of the replicas that have stopped
	running []*prometheus.Registry
	faults  atomic.Uint64
}

// series is one metric with its labels.
type series struct {
	name, help string
	labels     prometheus.Labels
	kind       dto.MetricType
	value      float64 // or the sum of a histogram
	count      uint64
	buckets    map[float64]uint64
}

func (m *metrics) add(r *prometheus.Registry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running = append(m.running, r)
}

func (m *metrics) retire(r *prometheus.Registry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.totals, m.running = plus(m.totals, r), slices.DeleteFunc(m.running, func(other *prometheus.Registry) bool { return other == r })
}

// plus returns a copy of totals with the counts of the registries added, and with their gauges.
func plus(totals map[string]series, registries ...*prometheus.Registry) map[string]series {
	sum := map[string]series{}
	maps.Copy(sum, totals)
	for _, r := range registries {
		families, _ := r.Gather() // a replica's collectors cannot fail
		for _, family := range families {
			for _, metric := range family.GetMetric() {
				labels, parts := prometheus.Labels{}, []string{family.GetName()}
				for _, pair := range metric.GetLabel() {
					labels[pair.GetName()], parts = pair.GetValue(), append(parts, pair.GetValue())
				}
				key := strings.Join(parts, " ")
				s, histogram := sum[key], metric.GetHistogram()
				s.name, s.help, s.labels, s.kind = family.GetName(), family.GetHelp(), labels, family.GetType()
				if s.value += metric.GetCounter().GetValue() + histogram.GetSampleSum(); s.kind == dto.MetricType_GAUGE {
					s.value = metric.GetGauge().GetValue()
				} else if histogram != nil {
					before := s.buckets
					s.count, s.buckets = s.count+histogram.GetSampleCount(), map[float64]uint64{}
					for _, b := range histogram.GetBucket() {
						s.buckets[b.GetUpperBound()] = before[b.GetUpperBound()] + b.GetCumulativeCount()
					}
				}
				sum[key] = s
			}
		}
	}
	return sum
}

// Describe describes nothing, because the functions come and go.
func (*Host) Describe(chan<- *prometheus.Desc) {}

// Collect exports the metrics of the deployed functions.
func (h *Host) Collect(out chan<- prometheus.Metric) {
	h.collectBudget(out)
	for _, f := range h.all() {
		if !f.current().record.IsDeployed() {
			continue
		}
		faults := prometheus.NewDesc("muster_guest_faults_total", "Processes of a hosted function that were killed, crashed or could not start.", nil, prometheus.Labels{"function": f.name})
		out <- prometheus.MustNewConstMetric(faults, prometheus.CounterValue, float64(f.metrics.faults.Load()))
		f.metrics.mu.Lock()
		all := plus(f.metrics.totals, f.metrics.running...)
		f.metrics.mu.Unlock()
		for _, s := range all {
			switch desc := prometheus.NewDesc(s.name, s.help, nil, s.labels); s.kind {
			case dto.MetricType_HISTOGRAM:
				out <- prometheus.MustNewConstHistogram(desc, s.count, s.value, s.buckets)
			case dto.MetricType_GAUGE:
				out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, s.value)
			default:
				out <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, s.value)
			}
		}
	}
}
