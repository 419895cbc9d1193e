package hive

import (
	"context"
	"time"

	"github.com/go-json-experiment/json"

	"muster/runtime"
	"muster/wire"
)

// This file feeds the duplicateDetector, which detects a second process that runs under the name of
// this hive (the daemon that manages one host), with the status reports stored under that name.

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
			var r reportOrigin
			if json.Unmarshal(s.Revision.Value, &r) == nil {
				h.post(ctx, func() { h.checkForDuplicate(r, s.Revision.Time) })
			}
		})
	})
}

// checkForDuplicate handles a report that was stored under this hive's key. If another running
// process wrote it, checkForDuplicate schedules a report that names the problem, and logs an error
// the first time.
func (h *Hive) checkForDuplicate(r reportOrigin, storedAt time.Time) {
	firstDetection := h.duplicate.problem() == ""
	if !h.duplicate.observe(r, storedAt, h.now()) {
		return
	}
	if h.plan.scheduleReport(h.now()); firstDetection {
		h.Log.Error("duplicate hive: another process reports under this name", "problem", h.duplicate.problem())
	}
}
