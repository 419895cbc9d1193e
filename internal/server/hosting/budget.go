package hosting

import (
	"github.com/prometheus/client_golang/prometheus"

	"muster/internal/fn/budget"
	"muster/internal/fn/budget/fair"
	"muster/internal/fn/child"
)

// nodeBudget is what all hosted functions share.
type nodeBudget struct {
	limits    fair.Limits
	processes *child.Budget
	fetches   *budget.Fetches
}

func newNodeBudget() nodeBudget {
	limits := budget.Limits()
	return nodeBudget{limits, child.NewBudget(limits), budget.NewFetches(limits.Fetches)}
}

var (
	budgetLimit   = prometheus.NewDesc("muster_budget_limit", "What the node's hosted functions may use together.", []string{"resource"}, nil)
	budgetUsed    = prometheus.NewDesc("muster_budget_used", "What the node's hosted functions use together.", []string{"resource"}, nil)
	budgetWaiting = prometheus.NewDesc("muster_budget_waiting", "Requests and fetches that wait for a resource.", []string{"resource"}, nil)
	budgetStops   = prometheus.NewDesc("muster_budget_stops_total", "Processes that were stopped to make room for others.", nil, nil)
	checkSeconds  = prometheus.NewDesc("muster_schema_cpu_seconds_total", "CPU time of costly checks against a hosted function's schemas.", []string{"function"}, nil)
)

func (h *Host) collectBudget(out chan<- prometheus.Metric) {
	gauge := func(desc *prometheus.Desc, resource string, value float64) {
		out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, resource)
	}
	share := func(resource string, used, limit float64) {
		gauge(budgetUsed, resource, used)
		gauge(budgetLimit, resource, limit)
	}

	limits := h.budget.limits
	used := h.budget.processes.Usage()
	openFetches, waitingFetches := h.budget.fetches.Usage()

	share("processes", float64(used.Processes), float64(limits.Processes))
	share("extra_processes", float64(used.Extras), float64(limits.Extras))
	share("memory_bytes", float64(used.Memory), float64(limits.Memory))
	share("compilations", float64(used.Compilations), float64(limits.Compilations))
	share("fetches", float64(openFetches), float64(limits.Fetches))

	gauge(budgetWaiting, "processes", float64(used.AwaitProcess))
	gauge(budgetWaiting, "compilations", float64(used.AwaitCompilation))
	gauge(budgetWaiting, "fetches", float64(waitingFetches))
	out <- prometheus.MustNewConstMetric(budgetStops, prometheus.CounterValue, float64(used.Stopped))

	for _, f := range h.all() {
		if f.current().record.IsDeployed() {
			out <- prometheus.MustNewConstMetric(checkSeconds, prometheus.CounterValue, budget.CheckTime(f.name).Seconds(), f.name)
		}
	}
}
