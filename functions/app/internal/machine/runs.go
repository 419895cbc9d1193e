package machine

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/internal/fleet"
	"muster/wire"
)

// This file follows the app's runs. A run starts in two saved steps: the hive prepares it, and only then
// is it allowed to start. Until that permission is saved, a run can be given up without doubt. After
// it, only the hive can say what happened.

// Run is the stored state of a run.
type Run struct {
	wire.AppRun
	Allowed   bool      `json:"allowed,omitzero"`    // the hive may have been asked to start it
	Cancel    string    `json:"cancel,omitzero"`     // why it must be stopped
	Config    string    `json:"config,omitzero"`     // of a release: the [fingerprint] of its version
	GivenUp   bool      `json:"given_up,omitzero"`   // a user has cancelled it, so nothing waits for it while it is unknown
	UnknownAt time.Time `json:"unknown_at,omitzero"` // when its outcome became unknown
	// The times of the first, and of a recent one, of the latest requests without a reply.
	NoReplySince time.Time `json:"no_reply_since,omitzero"`
	NoReplyAt    time.Time `json:"no_reply_at,omitzero"`
}

// RunRequest is a request to a hive. Its outcome goes to [App.ObserveRun].
type RunRequest struct {
	Hive string
	wire.RunRequest
}

const (
	keptRuns       = 10 // of each kind
	maxCommandSize = 4 << 10
	// A run is polled often for eagerPolling, because a user may be waiting for it.
	eagerPolling = 10 * time.Second
)

func (r Run) isActive() bool { return r.Ended.IsZero() }

// blocks reports whether other work must wait for the run. One that was given up stays active, so that its
// hive stops it if it returns.
func (r Run) blocks() bool { return r.isActive() && (!r.GivenUp || r.State != wire.RunUnknown) }

// run returns the run with this number, or nil.
func (a *App) run(number int) *Run {
	return a.latestRun(func(r Run) bool { return r.Run == number })
}

func (a *App) latestRun(matches func(Run) bool) *Run {
	if i := slices.IndexFunc(a.Runs, matches); i >= 0 {
		return &a.Runs[i]
	}
	return nil
}

// blockingRun returns the latest run of a kind that blocks, or nil.
func (a *App) blockingRun(kind string) *Run {
	return a.latestRun(func(r Run) bool { return r.Kind == kind && r.blocks() })
}

// addRun numbers a run and stores it. The ID includes the time, because a restore makes numbers repeat.
func (a *App) addRun(r wire.AppRun, now time.Time) {
	a.LastRun++
	r.Run, r.ID, r.Created, r.State = a.LastRun, fmt.Sprintf("%d-%x", a.LastRun, uint64(now.UnixMicro())), now.UTC(), cmp.Or(r.State, wire.RunPending)
	count := 0
	a.Runs = slices.DeleteFunc(slices.Insert(a.Runs, 0, Run{AppRun: r}), func(old Run) bool {
		if old.Kind == r.Kind {
			count++
		}
		return old.Kind == r.Kind && count > keptRuns && !old.isActive()
	})
}

func checkCommand(field string, command []string) error {
	switch text := strings.Join(command, " "); {
	case len(command) == 0 || command[0] == "" || strings.Contains(text, "\x00"):
		return wire.Invalid(field, "%s must be a program and its arguments, without NUL", field)
	case len(text) > maxCommandSize:
		return wire.Invalid(field, "%s has %d bytes, the limit is %d; ship a script instead", field, len(text), maxCommandSize)
	}
	return nil
}

// StartRun adds a run that a user has requested.
func (a *App) StartRun(request wire.AppRunStart, o Observation, c Caller) error {
	p, run := newPass(a, o), wire.AppRun{Kind: wire.RunCommand, Command: request.Command, By: c.By}
	if len(request.Command) == 0 && p.good.schedule != "" {
		run.Kind = wire.RunSchedule
	} else if len(request.Command) == 0 {
		return wire.Invalid("command", "give a command, as in muster app run %s -- ls; only an app whose good version has a schedule needs none", o.Name)
	} else if err := checkCommand("command", request.Command); err != nil {
		return err
	}
	active := slices.DeleteFunc(slices.Clone(a.Runs), func(r Run) bool { return r.Kind != run.Kind || !r.blocks() })
	switch {
	case a.Paused:
		return wire.Errorf(wire.AppState, "app %s was restored from a backup; first apply its newest files, or run muster app resume %[1]s", o.Name)
	case run.Kind == wire.RunSchedule && len(active) > 0:
		return wire.Errorf(wire.AppState, "%s; wait for it, or run muster app cancel %s %d", active[0].describe(), o.Name, active[0].Run).With("run", active[0].Run)
	case len(active) >= keptRuns:
		return wire.Errorf(wire.AppState, "app %s has %d runs that have not ended; see muster app status %[1]s, and end one with muster app cancel", o.Name, len(active))
	}
	h, why := p.chooseHive(run.Kind, request.Hive)
	if h == nil {
		return wire.Errorf(wire.AppState, "%s", why)
	}
	run.Hive, run.Version = h.Name, h.Version
	a.addRun(run, c.Now)
	return nil
}

// CancelRun has a run stopped. It gives up one whose hive does not reply.
func (a *App) CancelRun(number int, c Caller) error {
	r := a.run(number)
	if r == nil {
		return wire.Invalid("run", "the app keeps no run %d; muster app status lists its runs", number)
	} else if r.isActive() {
		r.GivenUp, r.Cancel = true, cmp.Or(r.Cancel, strings.TrimSuffix("it was cancelled by "+c.By, " by "))
	}
	return nil
}

// chooseHive returns the hive for a run, or why there is none. It prefers a healthy hive, and then the hive
// of the latest run of that kind, so that what a scheduled command writes stays together.
func (p *pass) chooseHive(kind, only string) (best *Hive, why string) {
	last := p.latestRun(func(r Run) bool { return r.Kind == kind && r.Hive != "" })
	rank := func(h *Hive) int {
		return slices.Index([]bool{h.Sync == fleet.InSync && h.Up && last != nil && last.Hive == h.Name, h.Sync == fleet.InSync && h.Up, true}, true)
	}
	if why = p.describeNoHive(); only != "" {
		why = fmt.Sprintf("%.64q lacks the app's labels, or is drained or held back", only)
	}
	for _, h := range slices.Backward(p.selected) {
		if only != "" && h.Name != only {
			continue
		} else if obstacle := p.obstacle(kind, h); obstacle != "" {
			why = "no hive can run it: " + h.Name + " " + obstacle
		} else if best == nil || rank(h) <= rank(best) {
			best = h
		}
	}
	return best, why
}

// obstacle returns why a run cannot use the hive, or "".
func (p *pass) obstacle(kind string, h *Hive) string {
	switch {
	case h.Sync == fleet.Silent:
		return "is not reporting"
	case !slices.Contains(h.Features, wire.FeatureRuns), kind == wire.RunRelease && p.candidate.missing(h) != nil && slices.Contains(h.Features, wire.FeatureRunner):
		return "needs an upgrade"
	case !slices.Contains(h.Features, wire.FeatureRunner):
		return "runs without --run"
	case kind == wire.RunRelease && h.needsJoin():
	case !h.isOpen() || h.State != wire.Up:
		return "does not have the agent up"
	case kind == wire.RunSchedule && (h.Sync != fleet.InSync || !p.good.isOn(h) && (!p.candidate.isOn(h) || p.candidate.schedule == "")):
		return strings.TrimSuffix("is not in sync with the app: "+h.Error, ": ")
	}
	return ""
}

// followRuns cancels the runs that are no longer wanted, and ends those about which no hive can say more.
func (p *pass) followRuns() {
	for i := range p.Runs {
		r := &p.Runs[i]
		if !r.isActive() {
			continue
		}
		h := p.hive(r.Hive)
		switch {
		case r.Cancel != "":
		case p.Removed:
			r.Cancel = "the app was removed"
		case h == nil:
			r.Cancel = "its hive was removed"
		case r.Kind == wire.RunRelease && !r.Allowed && !p.awaits(r):
			r.Cancel = "its version was superseded or withdrawn"
		case r.Kind != wire.RunRelease && h.isOpen() && h.State != wire.Up:
			r.Cancel = "its agent was set " + string(cmp.Or(h.State, wire.Offline))
		case !r.Allowed && p.isLate(r):
			r.Cancel = strings.TrimSuffix("it did not start in time: "+r.Detail, ": ")
		}
		if r.Cancel != "" && !r.Allowed {
			r.State, r.Cancelled, r.Detail, r.Ended = wire.RunFailed, true, r.Cancel, p.Now.UTC()
		} else if h == nil {
			r.setUnknown("its hive was removed", p.Now)
			r.Ended = p.Now.UTC()
		}
	}
}

func (p *pass) isLate(r *Run) bool { return p.Now.Sub(r.Created) >= p.pace.Deadline }

func (r *Run) setUnknown(why string, now time.Time) {
	r.State, r.Detail, r.UnknownAt = wire.RunUnknown, why, cmp.Or(r.UnknownAt, now.UTC())
}

// pollRuns requests the next step of each active run, and returns when to do so again, or 0.
func (p *pass) pollRuns() (recheck time.Duration) {
	for i := range p.Runs {
		r := &p.Runs[i]
		if !r.isActive() {
			continue
		} else if r.State == wire.RunUnknown && p.hive(r.Hive).Sync == fleet.Silent { // a timeout would delay all apps
			recheck = cmp.Or(recheck, recheckLater)
			continue
		}
		if recheck = min(cmp.Or(recheck, recheckLater), recheckLater/2); p.Now.Sub(r.Created) < eagerPolling || r.Cancel != "" {
			recheck = recheckSoon
		}
		request := wire.RunRequest{ID: r.ID, Kind: r.Kind, Step: wire.RunStepStart, Command: r.Command}
		switch {
		case r.Cancel != "":
			request.Step = wire.RunStepCancel
		case !r.Allowed:
			request.Step = wire.RunStepPrepare
		case r.State != wire.RunPending || p.isLate(r): // a user may have repeated a run that was reported as unknown
			request.Step = wire.RunStepWatch
		}
		if p.awaits(r) {
			request.Config = p.Candidate.Config
		}
		p.decision.Runs = append(p.decision.Runs, RunRequest{r.Hive, request})
	}
	return recheck
}

// ObserveRun updates the app with a hive's reply to a [RunRequest], or with why there was none.
func (a *App) ObserveRun(id string, reply wire.RunReply, problem string, now time.Time) {
	r := a.latestRun(func(r Run) bool { return r.ID == id })
	if problem != "" {
		r.observeNoReply(problem, now)
		return
	}
	r.NoReplySince, r.NoReplyAt, r.State, r.Detail, r.ExitCode = time.Time{}, time.Time{}, reply.State, reply.Detail, reply.ExitCode
	switch reply.State {
	case wire.RunPending:
		r.Allowed = r.Allowed || reply.Prepared
	case wire.RunRunning, wire.RunSucceeded, wire.RunFailed:
		if r.Allowed, r.UnknownAt = true, (time.Time{}); reply.State != wire.RunRunning {
			r.Ended = now.UTC()
		}
		if r.Cancelled = reply.Cancelled; r.Cancelled {
			r.Detail = cmp.Or(r.Cancel, "its hive has stopped it")
		}
	default:
		r.setUnknown(reply.Detail, now)
		r.Ended = now.UTC()
	}
}

// observeNoReply concludes that the hive is lost only from an unbroken series of requests. A gap in the
// series was an outage of Muster's own, which says nothing about the hive.
func (r *Run) observeNoReply(problem string, now time.Time) {
	const saveEvery, gap = 3 * time.Second, 15 * time.Second
	switch since := now.Sub(r.NoReplyAt); {
	case r.State == wire.RunUnknown || since >= 0 && since < saveEvery:
	case since.Abs() > gap:
		r.NoReplySince, r.NoReplyAt, r.Detail = now.UTC(), now.UTC(), problem
	case now.Sub(r.NoReplySince) < wire.ReportStale:
		r.NoReplyAt = now.UTC()
	case r.Allowed:
		r.setUnknown("its hive has not replied since "+r.NoReplySince.Format(time.RFC3339), now)
	default:
		r.Cancel = cmp.Or(r.Cancel, "it did not start: "+problem)
	}
}

// describe names a run and its state, for a message.
func (r Run) describe() string {
	text := map[string]string{
		wire.RunPending: "is starting", wire.RunRunning: "is still running", wire.RunUnknown: "has an unknown outcome", wire.RunMissed: "was missed",
	}[r.State]
	subject := fmt.Sprint("run ", r.Run)
	if r.Hive != "" {
		subject += " on " + r.Hive
	}
	return strings.TrimSuffix(fmt.Sprintf("%s %s: %s", subject, cmp.Or(text, r.State), r.Detail), ": ")
}
