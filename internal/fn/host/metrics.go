package host

import (
	"github.com/prometheus/client_golang/prometheus"

	"muster/internal/fn/pending"
	"muster/wire"
)

// finishedWork counts the work that has ended on this replica. It leaves out what becomes a trigger or a dead
// letter, which other metrics count.
type finishedWork struct{ *prometheus.CounterVec }

func newFinishedWork(function string) finishedWork {
	counters := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_finished_work_total", Help: "Queued work other than triggers that was applied or has failed for good.",
		ConstLabels: prometheus.Labels{"function": function},
	}, []string{"kind"})

	for _, kind := range []string{wire.WaitingSends, wire.WaitingResults, wire.WaitingFetches, wire.WaitingRequests, wire.WaitingTimers} {
		counters.WithLabelValues(kind)
	}
	return finishedWork{counters}
}

func (f finishedWork) add(kind string, n int) { f.WithLabelValues(kind).Add(float64(n)) }

func (f finishedWork) addPending(route pending.Route, n int) {
	if route == pending.OwnSends || route == pending.Results || route.Kind == wire.WaitingFetches || route.Kind == wire.WaitingRequests {
		f.add(route.Kind, n)
	}
}
