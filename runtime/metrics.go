package runtime

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"muster/runtime/store"
	"muster/runtime/trigger"
	"muster/wire"
)

// latencyBuckets are the upper bounds, in seconds, of the classic latency histogram. There is one
// histogram for each function, because one for each op would dominate the size of a scrape. A
// scraper that supports native histograms gets finer buckets.
var latencyBuckets = []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5}

// opMetrics holds the request counters of one op. They feed both Prometheus and the STATS endpoint
// of the NATS micro service.
type opMetrics struct {
	requests atomic.Uint64
	noReply  atomic.Uint64 // messages dropped for lack of a valid reply subject
	panics   atomic.Uint64
	nanos    atomic.Int64 // sum of all request latencies
	inflight atomic.Int64
	errors   map[wire.Code]*atomic.Uint64 // one counter per code that the op declares; the map is read-only
	seconds  prometheus.Observer          // the latency histogram, shared by the function's ops
}

// opStats is the custom data of one endpoint in the micro service's STATS reply.
type opStats struct {
	Requests   uint64               `json:"requests"`
	Errors     map[wire.Code]uint64 `json:"errors"`
	NoReply    uint64               `json:"no_reply"`
	Panics     uint64               `json:"panics"`
	InFlight   int64                `json:"in_flight"`
	Processing time.Duration        `json:"processing_time"`
}

func (m *opMetrics) stats() opStats {
	s := opStats{
		Requests: m.requests.Load(), NoReply: m.noReply.Load(), Panics: m.panics.Load(), InFlight: m.inflight.Load(),
		Processing: time.Duration(m.nanos.Load()), Errors: map[wire.Code]uint64{},
	}
	for code, n := range m.errors {
		if v := n.Load(); v > 0 {
			s.Errors[code] = v
		}
	}
	return s
}

// countError counts an error reply. A code that the op did not declare is counted as Internal,
// which keeps the set of label values fixed.
func (m *opMetrics) countError(code wire.Code) {
	n := m.errors[code]
	if n == nil {
		n = m.errors[wire.Internal]
	}
	n.Add(1)
}

const panicsHelp = "Panics in request handlers, which reply with Internal, and in worker steps, which are retried."

// countPanic increments the panic counter if err wraps a recovered panic.
func (m *opMetrics) countPanic(err error) {
	if _, ok := errors.AsType[*store.Panic](err); ok {
		m.panics.Add(1)
	}
}

// newMetrics registers a function's metrics and returns them keyed by op name, or, for a background
// worker, by the name of its durable JetStream consumer. Every counter is exported with value 0
// before its first event.
func newMetrics(reg prometheus.Registerer, fn Function) map[string]*opMetrics {
	seconds := prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: "muster_request_duration_seconds", Help: "Time from a request's arrival to its reply.",
		Buckets: latencyBuckets, NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 100,
		ConstLabels: prometheus.Labels{"function": fn.Name},
	})
	reg.MustRegister(seconds)
	for _, g := range fn.Gauges {
		reg.MustRegister(newGaugeCollector(g))
	}
	ops := map[string]*opMetrics{}
	for _, op := range slices.Concat(fn.Ops, fn.Jobs, fn.PrivateOps) {
		m := &opMetrics{errors: map[wire.Code]*atomic.Uint64{}, seconds: seconds}
		labels := prometheus.Labels{"function": fn.Name, "op": op.Name}
		registerCounter(reg, "muster_requests_total", "Requests received, whether or not a reply was sent.", labels, valueOf(&m.requests))
		registerCounter(reg, "muster_request_seconds_total", "Total time from the arrival of requests to their replies.", labels, m.totalSeconds)
		registerCounter(reg, "muster_no_reply_total", "Messages dropped because they had no reply subject. Send a request, or publish a trigger instead.", labels, valueOf(&m.noReply))
		registerCounter(reg, "muster_panics_total", panicsHelp, labels, valueOf(&m.panics))
		reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "muster_requests_in_flight", Help: "Requests being served.", ConstLabels: labels,
		}, func() float64 { return float64(m.inflight.Load()) }))
		for _, code := range op.AllCodes() {
			n := new(atomic.Uint64)
			m.errors[code] = n
			withCode := prometheus.Labels{"function": fn.Name, "op": op.Name, "error_code": string(code)}
			registerCounter(reg, "muster_request_errors_total", "Requests that got an error reply.", withCode, valueOf(n))
		}
		ops[op.Name] = m
	}
	for _, w := range fn.Workers { // workers export only a panic counter
		m := &opMetrics{}
		ops[w.Durable] = m
		registerCounter(reg, "muster_panics_total", panicsHelp, prometheus.Labels{"function": fn.Name, "op": w.Durable}, valueOf(&m.panics))
	}
	return ops
}

// newTriggerCounts registers the counters for a function's triggers.
func newTriggerCounts(reg prometheus.Registerer, function string) *trigger.Counts {
	c := &trigger.Counts{}
	for outcome, n := range map[string]*atomic.Uint64{"applied": &c.Applied, "retried": &c.Retried, "dead": &c.Dead} {
		registerCounter(reg, "muster_triggers_total", "Trigger deliveries, by outcome.",
			prometheus.Labels{"function": function, "outcome": outcome}, valueOf(n))
	}
	return c
}

func registerCounter(reg prometheus.Registerer, name, help string, labels prometheus.Labels, value func() float64) {
	reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help, ConstLabels: labels}, value))
}

func valueOf(n *atomic.Uint64) func() float64 { return func() float64 { return float64(n.Load()) } }

func (m *opMetrics) totalSeconds() float64 { return time.Duration(m.nanos.Load()).Seconds() }
