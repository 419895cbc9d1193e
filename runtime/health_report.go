package runtime

import (
	"context"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus"

	"muster/internal/health"
	"muster/wire"
)

// This file exports the health of this replica and of the NATS servers that it uses, both as a
// report for `muster status` and as Prometheus metrics.

const (
	reportTimeout  = 1200 * time.Millisecond // below the 2 s that `muster status` waits
	reportCacheTTL = 100 * time.Millisecond  // how long a report is reused, so that a burst of requests builds only one
)

// serveReports replies to requests for this replica's [health.Report] until the connection closes.
func (b *Bus) serveReports() error {
	subject := wire.ReplicaHealth(b.id)
	// A NATS user created for an older release may be denied this subscription. /readyz already lists
	// the missing permission, so keep the denial out of the log.
	b.link.ExpectDenied(subject, func() {})
	var reply []byte
	var builtAt time.Time
	_, err := b.link.NC.Subscribe(subject, func(m *nats.Msg) {
		if !wire.IsInbox(m.Reply) {
			return
		}
		var err error
		if time.Since(builtAt) > reportCacheTTL {
			reply, err = json.Marshal(b.buildReport())
			builtAt = time.Now()
		}
		if err == nil {
			err = m.Respond(reply)
		}
		if err != nil {
			b.link.Log.Debug("health report not sent", "cause", err)
		}
	})
	if err != nil {
		return fmt.Errorf("subscribe to %s: %w", subject, err)
	}
	return nil
}

// buildReport collects the state of the streams, the storage quotas and the failing readiness
// checks.
func (b *Bus) buildReport() (r health.Report) {
	ctx, cancel := context.WithTimeout(b.link.Closing, reportTimeout)
	defer cancel()
	r.Host, _ = os.Hostname() // on error, the replica is shown by its id
	r.Level = b.level.State()
	if b.disk != nil {
		r.Disk = new(b.disk())
	}
	var observing sync.WaitGroup
	observing.Go(func() { r.Streams, r.Quotas = b.account.Observe(ctx) })
	observing.Go(func() {
		for _, fn := range b.functions() {
			r.InUse = append(r.InUse, b.account.InUse(ctx, fn.Inspects)...)
		}
	})
	for _, c := range b.Checks(ctx, b.functions()) {
		if !c.OK {
			r.Failing = append(r.Failing, c.Name+": "+c.Detail)
		}
	}
	observing.Wait()
	return r
}

// functions returns the functions that this replica serves and that accept triggers, sorted by name.
// b.served holds no others.
func (b *Bus) functions() (fns []Function) {
	b.servedMu.Lock()
	defer b.servedMu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(b.served)) {
		fns = append(fns, b.served[name].declared)
	}
	return fns
}

var (
	serverUpDesc      = prometheus.NewDesc("muster_nats_server_up", "1 if a NATS server that holds a copy of a stream is reachable, otherwise 0.", []string{"server"}, nil)
	serverLaggingDesc = prometheus.NewDesc("muster_nats_server_lagging", "1 while a NATS server is up but behind on some stream, else 0.", []string{"server"}, nil)
	toleranceDesc     = prometheus.NewDesc("muster_nats_failure_tolerance", "How many more NATS servers may fail before a stream loses its quorum.", nil, nil)
	quorumDesc        = prometheus.NewDesc("muster_nats_quorum", "1 while every stream has a leader and a majority of its servers, else 0.", nil, nil)
	storageUsedDesc   = prometheus.NewDesc("muster_storage_used_bytes", "JetStream storage in use.", []string{"scope"}, nil)
	storageLimitDesc  = prometheus.NewDesc("muster_storage_limit_bytes", "JetStream storage at which writes are rejected; NaN if unknown.", []string{"scope"}, nil)
)

// natsCollector exports the state of the NATS servers and their storage. It exports no gauges if no
// stream's state is available, as while the process is disconnected.
type natsCollector struct{ bus *Bus }

func (natsCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{serverUpDesc, serverLaggingDesc, toleranceDesc, quorumDesc, storageUsedDesc, storageLimitDesc} {
		ch <- d
	}
}

func (c natsCollector) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(c.bus.link.Closing, reportTimeout)
	defer cancel()
	streams, quotas := c.bus.account.Observe(ctx)
	if len(streams) == 0 {
		return
	}
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	cluster := health.Assess(streams)
	gauge(toleranceDesc, float64(cluster.MayFail))
	gauge(quorumDesc, oneIf(len(cluster.NoQuorum)+len(cluster.Unavailable) == 0))
	for _, s := range cluster.Servers {
		gauge(serverUpDesc, oneIf(s.State != health.Missing), s.Name)
		gauge(serverLaggingDesc, oneIf(s.State == health.Lagging), s.Name)
	}
	for _, q := range quotas {
		limit := float64(q.Limit)
		if q.Limit == 0 {
			limit = math.NaN()
		}
		gauge(storageUsedDesc, float64(q.Used), q.Scope) // Scope: the server, the account or one stream
		gauge(storageLimitDesc, limit, q.Scope)
	}
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
