package hive

import (
	"context"
	"time"

	"github.com/go-json-experiment/json"

	"muster/edge/hive/runner"
	"muster/runtime"
	"muster/runtime/lease"
	"muster/wire"
)

// answer is the end of a look.
type answer struct {
	agent string
	err   error
}

// Run follows the declaration until ctx ends; then it stops what its commands are at, and returns.
func (h *Hive) Run(ctx context.Context) {
	defer h.leave()
	var ends <-chan string
	if h.runner != nil {
		ends = h.runner.Ends()
		h.adopt(ctx)
	} else {
		h.endOrphans(ctx)
	}
	h.tasks.Go(func() { h.follow(ctx) })
	var offline <-chan time.Time
	if h.OfflineStart {
		offline = time.After(offlineAfter)
	}
	second, due := time.Tick(time.Second), time.NewTimer(0)
	var changeAt time.Time
	for stirred := true; ctx.Err() == nil; {
		now := h.now()
		h.announce(ctx)
		if stirred || !changeAt.IsZero() && !now.Before(changeAt) { // this goes through all agents, which most looks can do without
			changeAt = h.changes(ctx, now)
		}
		if next := earlier(changeAt, earlier(h.look(ctx, now), h.report(ctx, now))); !next.IsZero() {
			due.Reset(next.Sub(h.now()))
		}
		stirred = true
		select {
		case <-ctx.Done():
		case do := <-h.events:
			do()
			for range len(h.events) {
				(<-h.events)()
			}
		case name := <-ends:
			h.ended(name)
		case a := <-h.answers:
			delete(h.looks, a.agent)
			if stirred = h.plan.saw(a.agent, a.err, h.now()); stirred {
				h.Log.Warn("agent is not in its state", "agent", a.agent, "cause", a.err)
			}
		case <-offline:
			h.startOffline()
		case <-second:
			h.age()
		case <-due.C:
			stirred = false
		}
	}
}

// post has the loop do something, unless that is ending.
func (h *Hive) post(ctx context.Context, do func()) {
	if ctx.Err() != nil {
		return
	}
	select {
	case h.events <- do:
	case <-ctx.Done():
	}
}

// leave waits for what is under way. Leases are left to the next process, as their agents are.
func (h *Hive) leave() {
	for name, k := range h.leases {
		if h.plan.agents[name].serves && !h.Demo {
			k.Leave()
		} else {
			h.tasks.Go(func() { _ = k.End() }) // else it runs out
		}
	}
	h.tasks.Wait()
}

// follow hears what the last process reported, then what is declared and who else reports.
func (h *Hive) follow(ctx context.Context) {
	last, permitted := h.recall(ctx)
	h.post(ctx, func() {
		h.plan.recall(last)
		h.reports.at = h.now().Add(settleMost / 4) // the last report is better than one that has not seen the declaration
	})
	if permitted {
		h.tasks.Go(func() {
			h.Bus.Follow(ctx, wire.BucketReported, h.Name, func(s runtime.Sight) {
				var r signature
				if json.Unmarshal(s.Revision.Value, &r) == nil {
					h.post(ctx, func() { h.overhear(r, s.Revision.Time) })
				}
			})
		})
	}
	h.Bus.Follow(ctx, wire.BucketWanted, h.Name, func(s runtime.Sight) {
		local := h.localAddress()
		h.post(ctx, func() {
			h.learnAddress(local)
			before := h.plan.revision
			if h.take(h.plan, s) {
				h.folder.take(h.plan.revision, s.Revision.Value, h.now())
			}
			if h.plan.revision != before {
				h.plan.changedAt = h.now()
			}
			h.plan.tell(h.now())
		})
	})
}

// take tells whether what is seen is the plan's now.
func (c Config) take(p *plan, s runtime.Sight) bool {
	switch {
	case s.Blind != nil:
		c.Log.Warn("cannot see the declaration; everything stays as it is", "cause", s.Blind)
	case s.Revision.Removal():
		c.Log.Info("the declaration was removed; what runs goes on, and is not started again")
		p.forget()
		return true
	case s.Revision.Absent():
		c.Log.Info("nothing is declared; everything stays as it is")
	default:
		if err := p.declare(s.Revision.Revision, s.Revision.Value); err != nil {
			c.Log.Error("the declaration cannot be read; everything stays as it is", "cause", err)
			return false
		}
		c.Log.Info("following declaration", "revision", s.Revision.Revision)
		return true
	}
	return false
}

func (h *Hive) overhear(r signature, stored time.Time) {
	alone := h.twin.problem() == ""
	if !h.twin.saw(r, stored, h.now()) {
		return
	}
	if h.plan.tell(h.now()); alone {
		h.Log.Error("another process reports as this hive", "problem", h.twin.problem())
	}
}

func (h *Hive) startOffline() {
	switch k := h.folder.kept; {
	case h.plan.seen:
	case k.Revision == 0 || h.plan.assume(k.Revision, []byte(k.Record)) != nil:
		h.Log.Warn("no declaration can be seen, and none is kept; everything stays as it is")
	default:
		h.Log.Warn("no declaration can be seen; carrying out the last one kept in the store",
			"from_store", true, "revision", k.Revision, "age", h.now().Sub(k.SeenAt).Round(time.Second).String())
		h.plan.tell(h.now())
	}
}

func (h *Hive) age() {
	now := h.now()
	h.plan.age(now)
	if h.plan.saveSoon {
		h.plan.saveSoon, h.plan.unkept = false, true
	}
	if h.twin.gone(now) {
		h.Log.Info("no other process reports as this hive any more")
		h.plan.tell(now)
	}
	if h.folder.problem() != "" {
		h.folder.unsaved = true
	}
}

// adopt takes the agents of the store, and goes on with stops that have begun.
func (h *Hive) adopt(ctx context.Context) {
	for _, f := range h.found {
		h.plan.found(f.Agent, f.Revision, f.Began)
		if a := h.plan.agents[f.Agent]; h.runner.Recognize(a.name, a.config) {
			a.has = a.config
		}
		if f.Stopping {
			h.Log.Info("going on with a stop that an earlier process of this hive has begun", "agent", f.Agent)
			h.change(ctx, h.plan.inherit(f.Agent, f.Revision, h.now()), func(ctx context.Context) string {
				return textOf(h.runner.Bring(ctx, runner.Order{Agent: f.Agent, State: wire.Offline}))
			})
		}
		h.ended(f.Agent)
	}
}

// changes stops and begins what the plan says, and tells when to ask it again. What is declared is kept before it is carried out.
func (h *Hive) changes(ctx context.Context, now time.Time) time.Time {
	p := h.plan
	for _, a := range p.stop(now) {
		h.Log.Warn("stopping a command that still runs, another state is wanted", "agent", a.agent, "state", a.state)
		h.stops[a.agent]()
	}
	h.prune()
	h.verifyReplacements(ctx)
	begun := p.start(now)
	if f := h.folder; f != nil && (f.unsaved || p.unkept) {
		if f.Borrowed, f.Agents, p.unkept = p.borrowed, p.checkpoints(), false; f.save() {
			p.tell(now)
		}
	}
	for _, do := range begun {
		h.Log.Info("changing agent", "agent", do.agent, "state", do.state)
		a := p.agents[do.agent]
		order, env := runner.Order{Agent: a.name, State: do.state, Config: a.change.config, Revision: a.had, Unwell: a.unwell}, h.hookEnv(a)
		h.change(ctx, do, func(ctx context.Context) string {
			if h.runner != nil {
				return textOf(h.runner.Bring(ctx, order))
			}
			return h.carryOut(ctx, do, order.Config, env...)
		})
	}
	return p.next(now)
}

// change does the work of an action beside the loop.
func (h *Hive) change(ctx context.Context, a action, work func(context.Context) (problem string)) {
	its, stop := context.WithCancel(ctx)
	h.stops[a.agent] = stop
	h.tasks.Go(func() {
		defer stop()
		problem := work(its)
		h.post(ctx, func() {
			delete(h.stops, a.agent)
			if problem != "" {
				h.Log.Warn("change failed, the agent will be tried again", "agent", a.agent, "state", a.state, "cause", problem)
			}
			if h.runner != nil {
				h.plan.holds(a.agent, h.runner.Runs(a.agent), h.runner.Looks(a.agent))
				defer h.ended(a.agent)
			}
			if h.plan.done(a, problem, h.now()) {
				h.plan.tell(h.now())
			}
		})
	})
}

// ended tells the plan if an agent's process has ended. During a change that waits: the change may replace the process.
func (h *Hive) ended(name string) {
	if a := h.plan.agents[name]; a == nil || a.change != nil {
		return
	}
	if end := h.runner.Ended(name); end != nil {
		h.Log.Warn("agent ended", "agent", name, "cause", end.Why)
		h.plan.end(name, end.Why, end.Ran, h.now())
	}
}

// look stops and begins the looks that the plan says, and tells when to ask it again.
func (h *Hive) look(ctx context.Context, now time.Time) time.Time {
	for _, name := range h.plan.moot {
		h.looks[name]()
	}
	h.plan.moot = nil
	turn, next := h.plan.looks(now)
	for _, a := range turn {
		at, config, env := action{a.name, a.state}, a.has, h.hookEnv(a)
		its, stop := context.WithCancel(ctx)
		h.looks[a.name] = stop
		h.tasks.Go(func() {
			defer stop()
			var err error
			if h.runner != nil {
				err = h.runner.Look(its, at.agent, at.state)
			} else {
				err = runCheck(its, commandFor(h.Check, h.Name, at, config, env...))
			}
			select {
			case h.answers <- answer{at.agent, err}:
			case <-ctx.Done():
			}
		})
	}
	return next
}

// announce tells those who keep the agents' leases what the plan knows now.
func (h *Hive) announce(ctx context.Context) {
	for _, a := range h.plan.touched {
		if h.leases[a.name] == nil {
			h.leases[a.name] = lease.Announce(h.Bus.Conn(), h.Name, a.name, lease.Options{
				Log: h.Log.With("agent", a.name),
				Told: func(problem error) {
					if problem != nil {
						h.post(ctx, func() { h.plan.leaseFailed(a, problem, h.now()) })
					}
				},
				Confirmed: func(registered bool) {
					h.post(ctx, func() { h.plan.leaseConfirmed(a, registered, h.now()) })
				},
			})
		}
		h.leases[a.name].Set(lease.Backend{Service: a.service.Name, Address: expandAddress(a.service.Address, h.address)}, a.serves)
	}
	h.plan.touched = nil
}
