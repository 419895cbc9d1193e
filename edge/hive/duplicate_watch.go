package hive

import (
	"context"
	"time"

	"muster/edge/hive/internal/plan"
	"muster/internal/fleet"
	"muster/runtime"
	"muster/wire"
)

// This file feeds the plan with the reports stored under this hive's name, so that it can detect a
// second process with that name.

// watchForDuplicate watches the key of the hive's own report for the next wire.ReportStale (30 s).
// It is called whenever the hive finds that something else has written that key. A permanent watch
// would double the number of consumers that the NATS servers maintain for the fleet.
func (h *Hive) watchForDuplicate(ctx context.Context) {
	if h.reports.watchTimer != nil && h.reports.watchTimer.Stop() { // the watch is running
		h.reports.watchTimer.Reset(wire.ReportStale)
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	timer := time.AfterFunc(wire.ReportStale, cancel)
	h.reports.watchTimer = timer
	h.tasks.Go(func() {
		defer timer.Stop()
		h.Bus.Follow(ctx, wire.BucketReported, h.Name, func(s runtime.Observation) {
			if report, err := fleet.DecodeReport(s.Revision.Value); err == nil {
				r := plan.ReportOrigin{Process: report.Process, ReportedAt: report.ReportedAt, Problem: report.Problem}
				h.post(ctx, func() {
					if problem := h.plan.ObserveReport(r, s.Revision.Time, h.now()); problem != "" {
						h.Log.Error("duplicate hive: another process reports under this name", "problem", problem)
					}
				})
			}
		})
	})
}
