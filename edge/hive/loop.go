package hive

import (
	"context"
	"time"

	"muster/edge/hive/runner"
	"muster/runtime"
	"muster/runtime/lease"
	"muster/wire"
)

// This file is the event loop of the hive, the daemon that manages the agents (long-running
// programs) of one host. The loop feeds events to the plan, a state machine without I/O, and
// executes its decisions in goroutines. The hive's desired state is its declaration, a record in a
// NATS bucket; its report is the status that it writes to another bucket.
//
// A change puts one agent into a state. h.runner makes changes by running agents as the hive's own
// processes; if h.runner is nil, the operator's shell commands (hooks) make them. h.store, which may
// be nil, caches the declaration and the plan's state on disk. An agent that provides a service is
// registered in service discovery with a lease, which expires unless the hive renews it.

// checkResult is the result of one health check: nil if it passed.
type checkResult struct {
	agent string
	err   error
}

// Run reconciles the agents with the declaration until ctx is done. It then cancels the commands in
// progress, waits for them and returns.
func (h *Hive) Run(ctx context.Context) {
	defer h.shutdown()
	var exits <-chan string
	if h.runner != nil {
		exits = h.runner.Exits() // names of agents whose process has exited unexpectedly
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
		if next := earliest(changeAt, earliest(h.runChecks(ctx, now), h.sendReportIfDue(ctx, now))); !next.IsZero() {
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
			if replan = h.plan.finishCheck(result.agent, result.err, h.now()); replan {
				h.Log.Warn("agent failed its health check", "agent", result.agent, "cause", result.err)
			}
		case <-offline:
			h.startOffline()
		case <-everySecond:
			h.tick()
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
		if h.plan.agents[name].wantRegistered && !h.Demo { // a demo hive stops its agents when it exits
			renewer.Leave() // stops renewing without deregistering
		} else {
			h.tasks.Go(func() { _ = renewer.End() }) // on failure the lease expires
		}
	}
	h.tasks.Wait()
	if h.collectNotices(); h.store != nil && (h.plan.saveNow || h.plan.saveSoon) {
		h.save()
	}
}

// watchBuckets loads the previous hive process's last report, and then watches the declaration.
// Bus.Follow watches one key until ctx is done, and passes each update to the callback as a
// [runtime.Observation].
func (h *Hive) watchBuckets(ctx context.Context) {
	last, permitted := h.readLastReport(ctx)
	h.post(ctx, func() {
		h.plan.loadLastReport(last)
		h.plan.expectData(last)
		h.reports.readable = permitted
		// Delay the first report briefly, so that the declaration can arrive first. A report
		// written without the declaration would say less than the previous process's report, which
		// it overwrites.
		h.reports.nextAt = h.now().Add(maxReportDelay / 4)
	})
	h.Bus.Follow(ctx, wire.BucketWanted, h.Name, func(s runtime.Observation) {
		local := h.localAddress()
		h.post(ctx, func() {
			h.learnAddress(local)
			before := h.plan.revision
			if h.applyUpdate(h.plan, s) {
				h.store.setDeclaration(h.plan.revision, []byte(h.plan.lastRecord), h.now())
			}
			if h.plan.revision != before {
				h.plan.changedAt = h.now()
			}
			h.plan.scheduleReport(h.now())
		})
	})
}

// applyUpdate passes an update from the watch on the declaration to the plan. It reports whether
// the plan accepted a declaration or its removal.
func (c Config) applyUpdate(p *plan, update runtime.Observation) bool {
	switch {
	case update.Blind != nil: // the watch is disconnected
		c.Log.Warn("cannot read the declaration; leaving agents unchanged", "cause", update.Blind)
	case update.Revision.Removal() && !p.isOldRemoval(update.Revision.Revision): // removed through Muster's API
		c.Log.Info("the declaration was removed; agents keep running but will not be restarted")
		p.removeDeclaration()
		return true
	case update.Revision.Absent(): // never declared, deleted by hand, or declared after a restored backup
		c.Log.Info("this hive has no declaration; leaving agents unchanged")
	default:
		if err := p.setDeclaration(update.Revision.Revision, update.Revision.Value); err != nil {
			c.Log.Error("the declaration is invalid; leaving agents unchanged", "cause", err)
			return false
		}
		c.Log.Info("applying declaration", "revision", update.Revision.Revision)
		for name, effect := range p.held {
			c.Log.Warn("the declaration was restored from a backup; holding an agent", "agent", name, "would", effect)
		}
		return true
	}
	return false
}

// startOffline applies the declaration cached on disk, unless one has already arrived from NATS.
func (h *Hive) startOffline() {
	switch cached := h.store.savedState; {
	case h.plan.seenLive:
	case cached.Revision == 0 || h.plan.setCachedDeclaration(cached.Revision, []byte(cached.Record)) != nil:
		h.Log.Warn("the declaration is unavailable and the store has no copy; leaving agents unchanged")
	default:
		h.Log.Warn("the declaration is unavailable; applying the copy cached in the store",
			"from_store", true, "revision", cached.Revision, "age", h.now().Sub(cached.SeenAt).Round(time.Second).String())
		h.plan.scheduleReport(h.now())
	}
}

// tick runs once a second. It expires old check results and duplicate-hive warnings. If saving the
// hive's state to disk was deferred or has failed, it makes the next reconcile save it.
func (h *Hive) tick() {
	now := h.now()
	h.plan.updateAllStatuses(now)
	h.collectNotices()
	if h.plan.saveSoon {
		h.plan.saveSoon, h.plan.saveNow = false, true
	}
	if h.duplicate.expire(now) {
		h.Log.Info("the duplicate hive has stopped reporting")
		h.plan.scheduleReport(now)
	}
	if h.store.problem() != "" {
		h.store.dirty = true
	}
}

// adoptAgents adds the agents that the runner found on disk to the plan, and resumes interrupted
// stops.
func (h *Hive) adoptAgents(ctx context.Context) {
	for _, f := range h.found {
		h.plan.adopt(f.Agent, f.Revision, f.Began)
		// Recognize returns true if the running process was started from this config.
		if a := h.plan.agents[f.Agent]; h.runner.Recognize(a.name, a.config) {
			a.appliedConfig = a.config
			h.restartIfMoved(a)
		}
		if f.Stopping {
			h.Log.Info("resuming a stop that an earlier process of this hive began", "agent", f.Agent)
			h.runChange(ctx, h.plan.inheritChange(f.Agent, f.Revision, h.now()), func(ctx context.Context) string {
				return textOf(h.runner.Apply(ctx, runner.Request{Agent: f.Agent, State: wire.Offline})) // Bring applies a state
			})
		}
		h.handleExit(f.Agent)
	}
}

// reconcile cancels and starts changes as the plan directs, and returns when to call it again (zero
// for never). It saves the hive's state to disk before it starts any change.
func (h *Hive) reconcile(ctx context.Context, now time.Time) time.Time {
	p := h.plan
	for _, a := range p.cancelStaleChanges(now) {
		h.Log.Warn("cancelling a change because the desired state has changed", "agent", a.agent, "state", a.state)
		h.cancelChange[a.agent]()
	}
	h.prune()
	h.verifyReplacements(ctx) // looks in the declaration's history for agents that were destroyed and recreated
	fetchAt := h.runFetches(ctx, now)
	started := p.startChanges(now)
	if h.store != nil && (h.store.dirty || p.saveNow) {
		h.save()
	}
	for _, act := range started {
		h.Log.Info("changing agent", "agent", act.agent, "state", act.state)
		a := p.agents[act.agent]
		order, env := runner.Request{Agent: a.name, State: act.state, Config: a.change.config, Revision: a.dataRevision, Unwell: a.unhealthy}, h.hookEnv(a)
		mayFetch, running, hasRun := a.fetching == "" && !a.awaitsAssets, a.running, a.incidents.HasRun
		h.runChange(ctx, act, func(ctx context.Context) string {
			if h.runner != nil {
				return textOf(h.bring(ctx, order, mayFetch, running, hasRun))
			}
			return h.runOnChange(ctx, act, order.Config, env...)
		})
	}
	return earliest(p.nextWakeup(now), fetchAt)
}

// save writes the plan's state to the store. If saving begins to fail or recovers, it schedules a
// report.
func (h *Hive) save() {
	h.store.StartedOffline, h.store.Agents, h.plan.saveNow = h.plan.startedOffline, h.plan.checkpoints(), false
	if h.store.save() {
		h.plan.scheduleReport(h.now())
	}
}

// runChange runs work in a goroutine and passes its result (an error text, or "") to the plan.
func (h *Hive) runChange(ctx context.Context, a action, work func(context.Context) (problem string)) {
	workCtx, stop := context.WithCancel(ctx)
	h.cancelChange[a.agent] = stop
	h.tasks.Go(func() {
		defer stop()
		problem := work(workCtx)
		h.post(ctx, func() {
			delete(h.cancelChange, a.agent)
			if problem != "" && (h.runner == nil || !h.plan.agents[a.agent].change.cancelled) {
				h.Log.Warn("change failed; will retry", "agent", a.agent, "state", a.state, "cause", problem)
			}
			if h.runner != nil {
				// Runs is true if the agent has a process, and Looks if health checks apply to it.
				h.plan.setProcessInfo(a.agent, h.runner.Running(a.agent), h.runner.HasCommand(a.agent))
				h.collectNotices()
				defer h.handleExit(a.agent)
			}
			if h.plan.finishChange(a, problem, h.now()) {
				h.plan.scheduleReport(h.now())
			}
			h.restartIfMoved(h.plan.agents[a.agent])
		})
	})
}

// handleExit passes an unexpected exit of the agent's process, if there was one, to the plan. It
// does nothing during a change, which may replace the process; runChange calls it again afterwards.
func (h *Hive) handleExit(name string) {
	if a := h.plan.agents[name]; a == nil || a.change != nil {
		return
	}
	if end := h.runner.TakeExit(name); end != nil {
		h.Log.Warn("agent exited", "agent", name, "cause", end.Why)
		h.plan.processExited(name, end.Why, end.Ran, h.now()) // Ran is how long the process ran
	}
}

// collectNotices passes the runner's notices to the plan.
func (h *Hive) collectNotices() {
	if h.runner == nil {
		return
	}
	for _, n := range h.runner.TakeNotices() {
		h.plan.recordNotice(n.Agent, n.Text, h.now())
	}
}

// runChecks cancels and starts health checks as the plan directs, and returns when to call it again
// (zero for never). Each check sends its result to h.checkResults.
func (h *Hive) runChecks(ctx context.Context, now time.Time) time.Time {
	for _, name := range h.plan.checksToCancel {
		h.cancelCheck[name]()
	}
	h.plan.checksToCancel = nil
	due, next := h.plan.dueChecks(now)
	for _, a := range due {
		expected, config, env := action{a.name, a.state}, a.appliedConfig, h.hookEnv(a)
		workCtx, stop := context.WithCancel(ctx)
		h.cancelCheck[a.name] = stop
		h.tasks.Go(func() {
			defer stop()
			var err error
			if h.runner != nil {
				err = h.runner.Check(workCtx, expected.agent, expected.state) // Look is the health check
			} else {
				err = runCheck(workCtx, commandFor(h.Check, h.Name, expected, config, env...))
			}
			select {
			case h.checkResults <- checkResult{expected.agent, err}:
			case <-ctx.Done():
			}
		})
	}
	return next
}

// updateLeases passes changed service registrations to the agents' lease renewers, creating a
// renewer on first use.
func (h *Hive) updateLeases(ctx context.Context) {
	for _, a := range h.plan.leaseUpdates {
		if h.leases[a.name] == nil {
			h.leases[a.name] = lease.Announce(h.Bus.Conn(), h.Name, a.name, lease.Options{
				Log: h.Log.With("agent", a.name),
				Told: func(problem error) { // called when the registration fails or recovers
					if problem != nil {
						h.post(ctx, func() { h.plan.leaseFailed(a, problem, h.now()) })
					}
				},
				Confirmed: func(registered bool) {
					h.post(ctx, func() { h.plan.leaseConfirmed(a, registered, h.now()) })
				},
			})
		}
		h.leases[a.name].Set(lease.Backend{Service: a.service.Name, Address: expandAddress(a.service.Address, h.address)}, a.wantRegistered)
	}
	h.plan.leaseUpdates = nil
}
