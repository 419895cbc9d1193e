package hive

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-json-experiment/json"

	"muster/edge/hive/internal/plan"
	"muster/internal/ctxtime"
	"muster/internal/fleet"
	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// This file writes the report that the plan builds, and reads the one that the previous hive
// process left.

// reportOutcome is the result of an attempt to store a report.
type reportOutcome int

const (
	storedInFull        reportOutcome = iota + 1
	storedWithoutAgents               // the list of agents exceeded the size limit
	notStored
)

// reportState tracks the sending of reports. At most one is in flight, and the event loop never
// blocks on it.
type reportState struct {
	nextAt      time.Time // time of the next periodic report; zero during startup and while one is in flight
	lastOutcome reportOutcome
	revision    uint64 // of the previous report; 0 if there is none, or if it may not have been stored

	readable   bool        // the NATS user may read the hive's report
	watchTimer *time.Timer // ends the watch for a duplicate hive; nil before the first watch
}

// sendReportIfDue starts to write a report if the periodic one is due, or if a change of status is
// due to be reported. It returns the time at which the event loop must call
// it again. Zero means that no timer is needed, because the loop calls it after every event.
func (h *Hive) sendReportIfDue(ctx context.Context, now time.Time) time.Time {
	if h.reports.nextAt.IsZero() {
		return time.Time{}
	}
	if due := plan.Earliest(h.reports.nextAt, h.plan.ReportDue()); now.Before(due) {
		return due
	}
	h.reports.nextAt = time.Time{}
	r := h.plan.StartReport(h.store.problem(), now)
	h.services.describe(&r, now)
	r.Version, r.Sled = h.Version, h.Sled
	previous := h.reports.revision
	h.tasks.Go(func() {
		put, err := h.putReport(ctx, &r, previous)
		h.post(ctx, func() { // runs on the event loop
			if h.reports.revision = put.revision; put.overwrote && previous != 0 && h.reports.readable {
				h.watchForDuplicate(ctx)
			}
			h.finishReport(r, put.outcome, err)
		})
	})
	return time.Time{}
}

// finishReport records the outcome of a write, schedules the next report, and logs the outcome if
// it differs from the previous one.
func (h *Hive) finishReport(r wire.Report, outcome reportOutcome, err error) {
	if h.reports.nextAt = h.now().Add(time.Second); outcome != notStored {
		h.reports.nextAt = h.plan.NextReport(h.now())
		h.plan.ReportStored(r)
	}
	switch last := h.reports.lastOutcome; {
	case last == outcome:
	case outcome == notStored:
		h.Log.Warn("report not stored; will retry", "cause", err)
	case outcome == storedWithoutAgents:
		h.Log.Error("the report is too large and was stored without its agents; raise the servers' max_payload", "cause", err)
	default:
		h.Log.Info("reports are stored again")
	}
	h.reports.lastOutcome = outcome
}

// putResult is the result of putReport.
type putResult struct {
	outcome   reportOutcome
	revision  uint64 // of the stored report; 0 if the outcome is notStored
	overwrote bool   // the key was not at the expected revision
}

// putReport stores a report, removing from r any parts that do not fit. previous is the revision
// that the key is expected to have, but the report is stored in any case. The error is nil only if
// the outcome is storedInFull.
func (c Config) putReport(ctx context.Context, r *wire.Report, previous uint64) (putResult, error) {
	limit := c.Bus.MaxValue()
	body, err := encodeReport(*r, limit)
	if err != nil {
		return putResult{outcome: notStored}, fmt.Errorf("encode report: %w", err)
	}
	outcome := storedInFull
	if size := len(body); size > limit { // without any report, the hive would appear to be down
		r.Agents = nil
		if body, err = json.Marshal(r, omitZero); err != nil {
			return putResult{outcome: notStored}, fmt.Errorf("encode report: %w", err)
		}
		outcome, err = storedWithoutAgents, store.TooLarge("the report", size, limit)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	revision := previous
	overwrote, putErr := c.Bus.PutAfter(ctx, wire.BucketReported, c.Name, body, 0, &revision) // 0 means no TTL
	if putErr != nil {
		return putResult{outcome: notStored}, putErr
	}
	return putResult{outcome, revision, overwrote}, err
}

// Retry limits for reading the previous report. A failed attempt counts towards the maximum only if
// the declaration can be read right afterwards.
const (
	maxLastReportAttempts = 10
	lastReportRetryDelay  = 500 * time.Millisecond
)

// readLastReport reads the last report of the previous hive process, before this process overwrites
// it. That report shows which data on the host belongs to destroyed agents; without it, such data
// would never be removed. If there is no report, or it cannot be read within the retry limits, the
// result is empty. Retrying is unlimited while the declaration is unreadable too, because the hive
// can do nothing then. permitted is false if the NATS user may not read reports, or if ctx is done.
func (c Config) readLastReport(ctx context.Context) (_ wire.Report, permitted bool) {
	warned := false
	for attempts := 0; ; {
		last, err := c.Bus.Last(ctx, wire.BucketReported, c.Name)
		r := &wire.Report{}
		if err == nil && !last.Absent() {
			r, err = fleet.DecodeReport(last.Value)
			attempts = maxLastReportAttempts // retrying cannot fix a report that does not decode
		}
		if err == nil {
			return *r, true
		}
		if errors.Is(err, runtime.ErrNotPermitted) {
			attempts = maxLastReportAttempts
		} else if _, declarationErr := c.Bus.Last(ctx, wire.BucketWanted, c.Name); declarationErr == nil {
			attempts++
		} else if !warned && ctx.Err() == nil {
			warned = true
			c.Log.Warn("cannot read the declaration or this hive's last report; leaving agents unchanged", "cause", err)
		}
		if attempts >= maxLastReportAttempts {
			c.Log.Warn("cannot read this hive's last report, so an agent that was destroyed and recreated since then may keep its old data; "+
				"a user created by muster perms may read the report, and can also detect a duplicate hive", "cause", err)
			return wire.Report{}, !errors.Is(err, runtime.ErrNotPermitted)
		}
		if !ctxtime.Sleep(ctx, lastReportRetryDelay) {
			return wire.Report{}, false
		}
	}
}

// omitZero omits zero-valued fields, which readers treat the same as missing ones.
var omitZero = json.JoinOptions(json.Deterministic(true), json.OmitZeroStructFields(true))

// encodeReport encodes a report. While the result exceeds limit bytes, it takes these steps in
// order: it drops each agent's Observed and Warning fields, shortens errors, and omits empty
// fields. The result may still be too large, but rarely: little more than the agents' names and
// states is left, and the declaration, which holds those too, is subject to the same limit.
func encodeReport(r wire.Report, limit int) ([]byte, error) {
	body, err := json.Marshal(r, json.Deterministic(true))
	if err != nil || len(body) <= limit {
		return body, err
	}
	for name, a := range r.Agents {
		a.Observed, a.Warning = nil, ""
		r.Agents[name] = a
	}
	if body, err = json.Marshal(r, json.Deterministic(true)); err != nil || len(body) <= limit {
		return body, err
	}
	// Shorten returns the number of excess bytes that it could not remove.
	if runtime.Shorten(r.Agents, func(a *wire.ReportAgent) *string { return &a.Error }, len(body)-limit) > 0 {
		return json.Marshal(r, omitZero)
	}
	return json.Marshal(r, json.Deterministic(true))
}
