package hive

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/agentconfig"
	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// outcome is what became of a report.
type outcome int

const (
	heard   outcome = iota + 1
	crowded         // stored without the agents, for which there was no room
	unheard         // not stored
)

// reporting is how far the hive is with its reports. One is under way at a time, and nothing waits for it.
type reporting struct {
	at   time.Time // of the next one, without news; zero while none may be sent
	last outcome
}

// report begins a report if one is due, and else tells when one is.
func (h *Hive) report(ctx context.Context, now time.Time) time.Time {
	if h.reports.at.IsZero() {
		return time.Time{}
	}
	if at := earlier(h.reports.at, h.plan.tellAt); now.Before(at) {
		return at
	}
	h.reports.at = time.Time{}
	r := h.plan.report(now)
	r.Process, r.Problem = h.twin.own, both(h.twin.problem(), h.folder.problem())
	r.Features = agentconfig.Features()
	h.plan.sent(r)
	h.tasks.Go(func() {
		became, err := h.put(ctx, &r)
		h.post(ctx, func() { h.reported(r, became, err) })
	})
	return time.Time{}
}

func (h *Hive) reported(r wire.Report, became outcome, err error) {
	if h.reports.at = h.now().Add(time.Second); became != unheard {
		h.reports.at = h.plan.nextReport(h.now())
		h.plan.told(r)
	}
	switch last := h.reports.last; {
	case last == became:
	case became == unheard:
		h.Log.Warn("report not stored, it will be tried again until it is", "cause", err)
	case became == crowded:
		h.Log.Error("the agents have no room in a report, it goes without them; raise the servers' max_payload", "cause", err)
	default:
		h.Log.Info("reports are stored again")
	}
	h.reports.last = became
}

// put stores a report, and takes from it what has no room; unless it is heard, the error says why.
func (c Config) put(ctx context.Context, r *wire.Report) (outcome, error) {
	limit := c.Bus.MaxValue()
	body, err := encode(*r, limit)
	if err != nil {
		return unheard, fmt.Errorf("encode report: %w", err)
	}
	became := heard
	if size := len(body); size > limit { // a hive that says nothing would look dead
		r.Agents = nil
		if body, err = json.Marshal(r, brief); err != nil {
			return unheard, fmt.Errorf("encode report: %w", err)
		}
		became, err = crowded, store.TooLarge("the report", size, limit)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if err := c.Bus.Put(ctx, wire.BucketReported, c.Name, body, 0); err != nil {
		return unheard, err
	}
	return became, err
}

// recallTries is how often the last report is asked for by a hive that can read its declaration.
const (
	recallTries = 10
	recallPause = 500 * time.Millisecond
)

// recall reads the last report of an earlier process, which the first one of this process will replace. While the declaration cannot be read
// either, it waits: there is nothing to do, and what is forgotten would never be destroyed.
func (c Config) recall(ctx context.Context) (_ wire.Report, permitted bool) {
	waits := false
	for tries := 0; ; {
		last, err := c.Bus.Last(ctx, wire.BucketReported, c.Name)
		var r wire.Report
		if err == nil && !last.Absent() {
			err = json.Unmarshal(last.Value, &r)
			tries = recallTries // it stays as it is
		}
		if err == nil {
			return r, true
		}
		if errors.Is(err, runtime.ErrNotPermitted) {
			tries = recallTries
		} else if _, blind := c.Bus.Last(ctx, wire.BucketWanted, c.Name); blind == nil {
			tries++
		} else if !waits && ctx.Err() == nil {
			waits = true
			c.Log.Warn("cannot see what is declared, nor what this hive last reported; everything stays as it is", "cause", err)
		}
		if tries >= recallTries {
			c.Log.Warn("the last report of this hive cannot be read: should an agent have been destroyed and created again since, its old data stays; "+
				"a user that muster perms makes may read it, and so notices twins", "cause", err)
			return wire.Report{}, !errors.Is(err, runtime.ErrNotPermitted)
		}
		select {
		case <-ctx.Done():
			return wire.Report{}, false
		case <-time.After(recallPause):
		}
	}
}

// brief leaves out what a reader takes for empty when it is missing.
var brief = json.JoinOptions(json.Deterministic(true), json.OmitZeroStructFields(true))

// encode encodes a report so that it fits limit bytes if it can: first observations and warnings are left out, then errors are shortened, and where there is no room for
// any, not even empty ones are written. A record that declares so many agents fits too, so the states should.
func encode(r wire.Report, limit int) ([]byte, error) {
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
	if runtime.Shorten(r.Agents, func(a *wire.ReportAgent) *string { return &a.Error }, len(body)-limit) > 0 {
		return json.Marshal(r, brief)
	}
	return json.Marshal(r, json.Deterministic(true))
}
