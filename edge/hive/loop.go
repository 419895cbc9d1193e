package hive

import (
	"context"
	"time"

	"muster/edge/hive/internal/plan"
	"muster/edge/hive/runner"
	"muster/runtime"
	"muster/runtime/lease"
	"muster/wire"
)

// This file is the hive's event loop. It feeds events to the plan, and executes the plan's
// decisions in goroutines.
//
// If h.runner is nil, the operator's hooks make the changes. h.store may be nil too.

// offlineAfter is how long a hive with --offline-start waits for its live declaration before it
// uses the copy cached on disk.
const offlineAfter = 3 * time.Second

// checkResult is the result of one health check: nil if it passed.
type checkResult struct {
	agent string
	err   error
}

// Run reconciles the agents with the declaration until ctx is done. It then cancels the commands in
// progress, waits for them and returns.
func (h *Hive) Run(ctx context.Context) {
	defer h.shutdown()
	h.openRuns(ctx)
	var exits <-chan string
	if h.runner != nil {
		exits = h.runner.Exits()
		h.adoptAgents(ctx)
	} else {
		h.stopOrphans(ctx) // hook commands that an earlier hive process left running
	}
	h.tasks.Go(func() { h.watchBuckets(ctx) })
	h.tasks.Go(func() { h.serveLogs(ctx) })
	var offline <-chan time.Time
	if h.OfflineStart {
		offline = time.After(offlineAfter)
	}
	everySecond, wakeup := time.Tick(time.Second), time.NewTimer(0)
	var changeAt time.Time // when reconcile is next due; zero for never
	for replan := true; ctx.Err() == nil; {
		now := h.now()
		h.updateLeases(ctx)
		// reconcile iterates over all agents, so skip it after the wakeup timer and after check
		// results that require no change, unless it is due anyway.
		if replan || !changeAt.IsZero() && !now.Before(changeAt) {
			changeAt = h.reconcile(ctx, now)
		}
		if next := plan.Earliest(changeAt, plan.Earliest(h.runChecks(ctx, now), h.sendReportIfDue(ctx, now))); !next.IsZero() {
			wakeup.Reset(next.Sub(h.now()))
		}
		replan = true
		select {
		case <-ctx.Done():
		case event := <-h.events:
			event()
			for range len(h.events) {
				(<-h.events)()
			}
		case name := <-exits:
			h.handleExit(name)
		case result := <-h.checkResults:
			delete(h.cancelCheck, result.agent)
			if replan = h.plan.FinishCheck(result.agent, result.err, h.now()); replan {
				h.Log.Warn("agent failed its health check", "agent", result.agent, "cause", result.err)
			}
		case <-offline:
			h.startOffline()
		case <-everySecond:
			h.tick()
			h.pollServices(ctx)
		case <-wakeup.C:
			replan = false
		}
	}
}

// post schedules a callback on the event loop. The callback is dropped if ctx is done.
func (h *Hive) post(ctx context.Context, event func()) {
	if ctx.Err() != nil {
		return
	}
	select {
	case h.events <- event:
	case <-ctx.Done():
	}
}

// shutdown waits for all background tasks. Agents outlive the hive, so the leases of registered
// agents are left for the next hive process to renew. All other leases are ended.
func (h *Hive) shutdown() {
	for name, renewer := range h.leases {
		if h.plan.WantsLease(name) && !h.Demo { // a demo hive stops its agents when it exits
			renewer.Leave() // stops renewing without deregistering
		} else {
			h.tasks.Go(func() { _ = renewer.Deregister() }) // on failure the lease expires
		}
	}
	if h.tasks.Wait(); h.runs != nil {
		h.runs.Close(h.Demo)
	}
	if h.collectNotices(); h.store != nil && h.plan.Unsaved() {
		h.save()
	}
}

// watchBuckets loads the previous hive process's last report, and then watches the declaration.
func (h *Hive) watchBuckets(ctx context.Context) {
	last, permitted := h.readLastReport(ctx)
	h.post(ctx, func() {
		h.plan.LoadLastReport(last)
		h.reports.readable = permitted
		// Delay the first report briefly, so that the declaration can arrive first. A report
		// written without the declaration would say less than the previous process's report, which
		// it overwrites.
		h.reports.nextAt = h.now().Add(plan.MaxReportDelay / 4)
	})
	h.Bus.Follow(ctx, wire.BucketWanted, h.Name, func(s runtime.Observation) {
		local := h.localAddress()
		h.post(ctx, func() {
			h.learnAddress(local)
			if h.applyUpdate(h.plan, s) {
				revision, record := h.plan.Declaration()
				h.store.setDeclaration(revision, []byte(record), h.now())
			}
			h.plan.ScheduleReport(h.now())
		})
	})
}

// applyUpdate passes an update from the watch on the declaration to the plan. It reports whether
// the plan accepted a declaration or its removal.
func (c Config) applyUpdate(p *plan.Plan, update runtime.Observation) bool {
	switch {
	case update.Blind != nil:
		c.Log.Warn("cannot read the declaration; leaving agents unchanged", "cause", update.Blind)
	case update.Revision.Removal() && p.RemoveDeclaration(update.Revision.Revision, c.now()): // removed through Muster's API
		c.Log.Info("the declaration was removed; agents keep running but will not be restarted")
		return true
	case update.Revision.Absent(): // never declared, deleted by hand, or declared after a restored backup
		c.Log.Info("this hive has no declaration; leaving agents unchanged")
	default:
		if err := p.SetDeclaration(update.Revision.Revision, update.Revision.Value, c.now()); err != nil {
			c.Log.Error("the declaration is invalid; leaving agents unchanged", "cause", err)
			return false
		}
		c.Log.Info("applying declaration", "revision", update.Revision.Revision)
		for name, effect := range p.Held() {
			c.Log.Warn("the declaration was restored from a backup; holding an agent", "agent", name, "would", effect)
		}
		return true
	}
	return false
}

// startOffline applies the declaration cached on disk, unless one has already arrived from NATS.
func (h *Hive) startOffline() {
	switch cached := h.store.savedState; {
	case h.plan.SeenLive():
	case cached.Revision == 0 || h.plan.SetCachedDeclaration(cached.Revision, []byte(cached.Record)) != nil:
		h.Log.Warn("the declaration is unavailable and the store has no copy; leaving agents unchanged")
	default:
		h.Log.Warn("the declaration is unavailable; applying the copy cached in the store",
			"from_store", true, "revision", cached.Revision, "age", h.now().Sub(cached.SeenAt).Round(time.Second).String())
		h.plan.ScheduleReport(h.now())
	}
}

// tick runs once a second. It expires old check results and duplicate-hive warnings. If saving the
// hive's state to disk was deferred or has failed, it makes the next reconcile save it.
func (h *Hive) tick() {
	if h.plan.Tick(h.now()) {
		h.Log.Info("the duplicate hive has stopped reporting")
	}
	h.collectNotices()
	if h.store.problem() != "" {
		h.store.dirty = true
	}
}

// adoptAgents adds the agents that the runner found on disk to the plan, and resumes interrupted
// stops.
func (h *Hive) adoptAgents(ctx context.Context) {
	for _, f := range h.adopted {
		config := h.plan.Adopt(f.Agent, f.Revision, f.Began)
		if h.runner.Recognize(f.Agent, config) {
			h.plan.ProcessRecognized(f.Agent)
			h.restartIfAddressChanged(f.Agent)
		}
		if f.Stopping {
			h.Log.Info("resuming a stop that an earlier process of this hive began", "agent", f.Agent)
			h.runChange(ctx, h.plan.InheritChange(f.Agent, f.Revision, h.now()), func(ctx context.Context) string {
				return plan.ErrorText(h.runner.Apply(ctx, runner.Request{Agent: f.Agent, State: wire.Offline}))
			})
		}
		h.handleExit(f.Agent)
	}
}

// reconcile cancels and starts changes as the plan directs, and returns when to call it again (zero
// for never). It saves the hive's state to disk before it starts any change.
func (h *Hive) reconcile(ctx context.Context, now time.Time) time.Time {
	p := h.plan
	for _, a := range p.CancelStaleChanges(now) {
		h.Log.Warn("cancelling a change because the desired state has changed", "agent", a.Agent, "state", a.State)
		h.cancelChange[a.Agent]()
	}
	h.prune()
	h.verifyReplacements(ctx) // looks in the declaration's history for agents that were destroyed and recreated
	fetchAt := h.runFetches(ctx, now)
	started := p.StartChanges(now)
	if h.store != nil && (h.store.dirty || p.MustSave()) {
		h.save()
	}
	h.pruneSecrets()
	for _, c := range started {
		h.Log.Info("changing agent", "agent", c.Agent, "state", c.State)
		env := h.hookEnv(c.DataRevision)
		h.runChange(ctx, c.Action, func(ctx context.Context) string {
			if h.runner != nil {
				return plan.ErrorText(h.applyWithRunner(ctx, c))
			}
			return h.runOnChange(ctx, c.Action, c.Config, env...)
		})
	}
	return plan.Earliest(p.NextWakeup(now), fetchAt)
}

// save writes the plan's state to the store. If saving begins to fail or recovers, it schedules a
// report.
func (h *Hive) save() {
	h.store.StartedOffline, h.store.Agents = h.plan.TakeCheckpoints()
	if h.store.save() {
		h.plan.ScheduleReport(h.now())
	}
}

// runChange runs work in a goroutine and passes its result (an error text, or "") to the plan.
func (h *Hive) runChange(ctx context.Context, a plan.Action, work func(context.Context) (problem string)) {
	workCtx, stop := context.WithCancel(ctx)
	h.cancelChange[a.Agent] = stop
	h.tasks.Go(func() {
		defer stop()
		problem := work(workCtx)
		h.post(ctx, func() {
			delete(h.cancelChange, a.Agent)
			delete(h.services.gone, a.Agent) // a new process has new addresses
			if problem != "" && (h.runner == nil || !h.plan.Cancelled(a.Agent)) {
				h.Log.Warn("change failed; will retry", "agent", a.Agent, "state", a.State, "cause", problem)
			}
			if h.runner != nil {
				h.plan.SetProcessInfo(a.Agent, h.runner.Running(a.Agent), h.runner.HasCommand(a.Agent))
				h.collectNotices()
				defer h.handleExit(a.Agent)
			}
			if h.plan.FinishChange(a, problem, h.now()) {
				h.plan.ScheduleReport(h.now())
			}
			h.restartIfAddressChanged(a.Agent)
		})
	})
}

// handleExit passes an unexpected exit of the agent's process, if there was one, to the plan. It
// does nothing during a change, which may replace the process; runChange calls it again afterwards.
func (h *Hive) handleExit(name string) {
	if !h.plan.Idle(name) {
		return
	}
	if exit := h.runner.TakeExit(name); exit != nil {
		h.Log.Warn("agent exited", "agent", name, "cause", exit.Why)
		h.plan.ProcessExited(name, exit.Why, exit.Ran, h.now())
	}
}

// collectNotices passes the runner's notices to the plan.
func (h *Hive) collectNotices() {
	if h.runner == nil {
		return
	}
	for _, n := range h.runner.TakeNotices() {
		h.plan.RecordNotice(n.Agent, n.Text, h.now())
	}
}

// runChecks cancels and starts health checks as the plan directs, and returns when to call it again
// (zero for never). Each check sends its result to h.checkResults.
func (h *Hive) runChecks(ctx context.Context, now time.Time) time.Time {
	start, cancel, next := h.plan.DueChecks(now)
	for _, name := range cancel {
		h.cancelCheck[name]()
	}
	for _, c := range start {
		env := h.hookEnv(c.DataRevision)
		workCtx, stop := context.WithCancel(ctx)
		h.cancelCheck[c.Agent] = stop
		h.tasks.Go(func() {
			defer stop()
			var err error
			if h.runner != nil {
				err = h.runner.Check(workCtx, c.Agent, c.State)
			} else {
				err = runCheck(workCtx, commandFor(h.Check, h.Name, c.Action, c.Config, env...))
			}
			select {
			case h.checkResults <- checkResult{c.Agent, err}:
			case <-ctx.Done():
			}
		})
	}
	return next
}

// updateLeases passes changed service registrations to the agents' lease renewers, creating a
// renewer on first use.
func (h *Hive) updateLeases(ctx context.Context) {
	for _, u := range h.plan.TakeLeaseUpdates() {
		if h.leases[u.Agent] == nil {
			h.leases[u.Agent] = h.newRenewer(ctx, u.Agent)
		}
		h.leases[u.Agent].Set(lease.Backend{Service: u.Service.Name, Address: expandAddress(u.Service.Address, h.address)}, u.Register)
	}
}

// newRenewer returns a lease renewer that passes its results to the plan until the agent is pruned.
func (h *Hive) newRenewer(ctx context.Context, name string) (renewer *lease.Renewer) {
	post := func(event func()) {
		h.post(ctx, func() {
			if h.leases[name] == renewer {
				event()
			}
		})
	}
	return lease.Announce(h.Bus.Conn(), h.Name, name, lease.Options{
		Log: h.Log.With("agent", name),
		Told: func(problem error) {
			if problem != nil {
				post(func() { h.plan.LeaseFailed(name, problem, h.now()) })
			}
		},
		Confirmed: func(registered bool) {
			post(func() { h.plan.LeaseConfirmed(name, registered, h.now()) })
		},
	})
}

// prune prunes the plan. For each removed agent, it drops the state in the runner and ends its
// lease.
func (h *Hive) prune() {
	for _, name := range h.plan.Prune() {
		if h.runner != nil {
			h.pruneSecretsOf(name)
			h.runner.Forget(name)
		}
		if renewer := h.leases[name]; renewer != nil {
			delete(h.leases, name)
			h.tasks.Go(func() { _ = renewer.Deregister() }) // on failure the lease expires
		}
	}
}
