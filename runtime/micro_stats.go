package runtime

import (
	"reflect"
	"sync"
	"time"

	"github.com/nats-io/nats.go/micro"
)

// microStats corrects the counters that `nats micro stats` shows. The micro library counts only the
// requests that arrive on its own subscriptions, and only the errors and the time of a handler that
// replies before it returns. Most of Muster's requests arrive on extra subscriptions, and are
// answered later.
//
// The library has no way to set its counters, so microStats writes to the unexported field that
// holds them. If a release of the library lacks that field, its own counts are shown, and
// TestReplicas_MicroStatsCountEveryRequest fails.
type microStats struct {
	metrics map[string]*opMetrics // by endpoint name

	mu       sync.Mutex
	counters map[string]*micro.EndpointStats // the library's counters, by endpoint name
}

// collect is the service's [micro.StatsHandler], and returns the custom data of an endpoint. The
// library calls it for each endpoint in turn, with the lock that guards its counters held, but after
// it has copied that endpoint's counters. Each call therefore updates all endpoints seen so far.
// The update thus precedes the copy for every endpoint but the first. That one is the op "schema",
// which has no extra subscriptions.
func (m *microStats) collect(e *micro.Endpoint) any {
	m.mu.Lock()
	defer m.mu.Unlock()
	if field := reflect.ValueOf(e).Elem().FieldByName("stats"); field.IsValid() && field.Type() == reflect.TypeFor[micro.EndpointStats]() {
		m.counters[e.Name] = (*micro.EndpointStats)(field.Addr().UnsafePointer())
	}
	for name, c := range m.counters {
		s := m.metrics[name].stats()
		c.NumRequests, c.NumErrors = int(s.Requests), 0
		for _, n := range s.Errors {
			c.NumErrors += int(n)
		}
		c.ProcessingTime, c.AverageProcessingTime = s.Processing, s.Processing/time.Duration(max(s.Requests, 1))
	}
	return m.metrics[e.Name].stats()
}
