package machine

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/internal/agentconfig"
	"muster/internal/fleet"
	"muster/wire"
)

// world is a model of everything around one app, "web": its record, the hives, and a simple rollout
// function. An agent is healthy unless its config contains "broken".
type world struct {
	now      time.Time
	app      *App
	revision int // of app
	hives    []*modelHive
	rollouts map[string]*modelRollout
	started  map[string]bool // idempotency records of start requests
	lastRev  uint64
	apps     int    // how many have been created
	secret   string // the newest version of every secret

	runs     map[string]*modelRun // by ID
	commands []*modelRun          // those that have started
	hang     bool                 // no command exits

	onWrite func(*modelHive, Write) // called before the app changes a hive
}

type modelHive struct {
	name      string
	labels    map[string]string
	revision  uint64
	agent     wire.Agent
	silent    bool
	drained   bool
	old       bool   // it reports no features
	rejects   string // a version, of the config or of its secret, that fails only on this hive
	wasActive bool   // what it last reported, if it is silent
	// lost is what it has run since before a restore, instead of agent; "" once it follows its declaration.
	lost wire.Config
}

// restoreID identifies the only restore of a world.
const restoreID = "r"

type modelRollout struct {
	start         wire.RolloutStart
	status        wire.RolloutStatus
	waiting       []string
	before, after map[string]wire.Agent // after has only the hives that it has changed
}

func newWorld(roles ...string) *world {
	w := &world{
		now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), app: &App{}, rollouts: map[string]*modelRollout{}, started: map[string]bool{},
		runs: map[string]*modelRun{}, secret: "s1", onWrite: func(*modelHive, Write) {},
	}
	for i, role := range roles {
		w.hives = append(w.hives, &modelHive{name: "h" + string(rune('1'+i)), labels: map[string]string{"role": role}})
	}
	return w
}

func (w *world) hive(name string) *modelHive {
	return w.hives[slices.IndexFunc(w.hives, func(h *modelHive) bool { return h.name == name })]
}

func (h *modelHive) isBroken() bool {
	return h.agent.State == wire.Up && (strings.Contains(string(h.agent.Config), "broken") || h.rejects != "" && strings.Contains(string(h.agent.Config), `"`+h.rejects+`"`))
}

// declare changes an agent as the declare function would.
func (w *world) declare(h *modelHive, change wire.Agent) {
	h.agent.State, h.agent.Config = cmp.Or(change.State, h.agent.State), cmp.Or(change.Config, h.agent.Config)
	if change.Patch != "" {
		h.agent.Config, _ = agentconfig.Patch(h.agent.Config, change.Patch)
	}
	if stamp, _ := agentconfig.StampOf(h.agent.Config); stamp.Restore == restoreID {
		h.lost = ""
	}
	w.lastRev++
	h.revision = w.lastRev
}

func (w *world) observe() Observation {
	o := Observation{Name: "web", Now: w.now, Rollouts: map[string]wire.RolloutStatus{}}
	for _, name := range w.app.Rollouts() {
		if r := w.rollouts[name]; r != nil {
			o.Rollouts[name] = r.status
		}
	}
	for _, h := range w.hives {
		seen := Hive{
			Name: h.name, Labels: h.labels, Drained: h.drained, Revision: h.revision, State: h.agent.State, Sync: fleet.InSync, InSyncFor: time.Hour,
			HasReport: true, WasActive: h.wasActive, Features: append(agentconfig.Features(), wire.FeatureRunner),
		}
		if h.agent.State != "" {
			seen.Config = DescribeConfig(h.agent.Config)
		}
		if h.old {
			seen.Features = nil
		}
		if h.lost != "" {
			o.LatestRestore = restoreID
		}
		seen.Up = h.agent.State == wire.Up && !h.isBroken()
		if h.silent {
			seen.Sync = fleet.Silent
		} else if h.lost != "" {
			seen.Sync, seen.Error, seen.Held, seen.Up, seen.WasActive = fleet.AgentError, "held", true, true, true
		} else if h.isBroken() {
			seen.Sync, seen.Error = fleet.AgentError, "exit status 1"
		}
		o.Hives = append(o.Hives, seen)
	}
	return o
}

// update applies a user's request, and stores the result through the codec.
func (w *world) update(change func(*App, Caller) error) error {
	next := w.app.Clone()
	if err := change(next, Caller{"alice", w.now}); err != nil {
		return err
	}
	w.store(next)
	return nil
}

func (w *world) store(a *App) {
	if string(a.Encode()) == string(w.app.Encode()) {
		return
	}
	if w.app, w.revision = a, w.revision+1; a.Exists() {
		var err error
		if w.app, err = Decode(a.Encode()); err != nil {
			panic(err)
		}
	}
}

func definition(version, role, onFailure string) wire.AppApply {
	return wire.AppApply{
		Select: map[string]string{"role": role}, Config: wire.Config(`{"command":["web","` + version + `"]}`), Rollout: wire.AppRollout{OnFailure: onFailure},
	}
}

func (w *world) apply(def wire.AppApply) error {
	w.apps++
	return w.update(func(a *App, c Caller) error {
		return a.Apply(def, w.pin(WithSchedule(def)), "id"+string(rune('a'+w.apps)), c)
	})
}

func (w *world) pin(config wire.Config) wire.Config {
	return agentconfig.Pin(config, map[string]string{"p": w.secret})
}

func (w *world) prepare(config wire.Config) (wire.Config, error) { return w.pin(config), nil }

func (w *world) rollBackWith(r wire.AppRollback) error {
	return w.update(func(a *App, c Caller) error { return a.RollBack(r, w.prepare, c) })
}

func (w *world) restart() error {
	return w.update(func(a *App, c Caller) error { return a.Restart(w.pin(agentconfig.Unpin(a.Current())), c) })
}

func (w *world) resume() error {
	return w.update(func(a *App, c Caller) error { return a.Resume(w.prepare, c) })
}

// decide returns the effects of one decision. A replica may execute any of them, in any order, or die.
func (w *world) decide() (effects []func()) {
	if !w.app.Exists() {
		return nil
	}
	base, revision, d := w.app, w.revision, Decide(w.app, w.observe())
	save := func(a *App) {
		if w.revision == revision {
			w.store(a)
		}
	}
	if d.Save != nil || d.Delete {
		return []func(){func() { save(cmp.Or(d.Save, &App{})) }}
	}
	for _, r := range d.Rollouts {
		effects = append(effects, func() {
			if e, next := w.request(base.ID, r), base.Clone(); e != nil && next.Rejected("web", r, e, w.now) {
				save(next)
			}
		})
	}
	for _, write := range d.Writes {
		effects = append(effects, func() {
			if h := w.hive(write.Hive); h.revision == write.IfRevision {
				w.onWrite(h, write)
				w.declare(h, write.Agent)
			}
		})
	}
	for _, r := range d.Runs {
		effects = append(effects, func() {
			reply, problem := w.answer(r)
			next := base.Clone()
			next.ObserveRun(r.ID, reply, problem, w.now)
			save(next)
		})
	}
	return effects
}

func (r *modelRollout) isActive() bool {
	return r.status.State == wire.RolloutRunning || r.status.State == wire.RolloutReturning || r.status.State == wire.RolloutPaused
}

func stateError(rollout string) *wire.Error {
	return wire.Errorf(wire.RolloutState, "not now").With("rollout", rollout)
}

// request executes a request to the rollout function.
func (w *world) request(appID string, req RolloutRequest) *wire.Error {
	r := w.rollouts[req.Name]
	for other, o := range w.rollouts {
		if (req.Op == "start" || req.Op == "return") && other != req.Name && o.isActive() {
			return stateError(other)
		}
	}
	switch {
	case req.Op == "start" && w.started[appID+req.Name]:
	case req.Op == "start" && r != nil:
		return stateError(req.Name)
	case req.Op == "start":
		r = &modelRollout{start: *req.Start, waiting: req.Start.Hives, before: map[string]wire.Agent{}, after: map[string]wire.Agent{}}
		r.status = wire.RolloutStatus{Rollout: req.Name, State: wire.RolloutRunning, Hives: len(r.waiting)}
		for _, name := range r.waiting {
			if agent := w.hive(name).agent; !agentconfig.AppMustSkip(agent, *req.Start.Agents["web"]) {
				r.before[name] = agent
			}
		}
		w.rollouts[req.Name], w.started[appID+req.Name] = r, true
	case r == nil:
		return wire.Errorf(wire.RolloutNotFound, "none")
	case req.Op == "return" && r.status.State != wire.RolloutReturned:
		r.status.State, r.status.Message, r.status.RollbackFailure = wire.RolloutReturning, causeOf(r.status), ""
	case req.Op == "cancel" && !hasEnded(r.status.State):
		r.status.State, r.status.Message = wire.RolloutCancelled, "cancelled"
	case req.Op == "remove" && hasEnded(r.status.State):
		delete(w.rollouts, req.Name)
	case req.Op != "return":
		return stateError(req.Name)
	}
	return nil
}

// advanceRollouts lets the active rollout change or revert one hive. It reports whether there is one.
func (w *world) advanceRollouts() (moved bool) {
	for _, r := range w.rollouts { // at most one is active
		switch state := r.status.State; {
		case state == wire.RolloutReturning && len(r.after) == 0:
			r.status.State = wire.RolloutReturned
		case state == wire.RolloutReturning:
			h := w.hive(slices.Max(slices.Collect(maps.Keys(r.after))))
			if h.agent == r.after[h.name] {
				w.declare(h, r.before[h.name])
			}
			if delete(r.after, h.name); h.isBroken() && len(r.after) > 0 {
				r.status.State, r.status.RollbackFailure = wire.RolloutHalted, "the rollback halted"
				r.status.Message += "; " + r.status.RollbackFailure
			}
		case state == wire.RolloutRunning:
			w.advance(r)
		default:
			continue
		}
		moved = true
	}
	return moved
}

func (w *world) advance(r *modelRollout) {
	fail := func(message string) {
		if r.status.State, r.status.Message = wire.RolloutHalted, message; r.start.OnFailure == wire.OnFailureReturn {
			r.status.State = wire.RolloutReturning
		}
	}
	if len(r.waiting) == 0 {
		if r.status.State = wire.RolloutDone; r.status.Done == 0 {
			fail("every hive was skipped")
		}
		return
	}
	h := w.hive(r.waiting[0])
	if r.waiting = r.waiting[1:]; h.agent != r.before[h.name] || h.agent.State == wire.Destroyed {
		return // another writer has changed it
	}
	w.declare(h, *r.start.Agents["web"])
	if r.after[h.name] = h.agent; h.isBroken() {
		r.status.Failed, r.status.Worst = 1, []wire.RolloutHive{{Hive: h.name, Why: "failed", Error: "exit status 1"}}
		fail(h.name + " failed")
	} else {
		r.status.Done++
	}
}

// execute runs one whole decision, and reports whether it did anything.
func (w *world) execute() bool {
	effects := w.decide()
	for _, effect := range effects {
		effect()
	}
	return effects != nil
}

// step runs one whole decision and one step of a rollout, and reports whether either did anything.
func (w *world) step() bool {
	acted := w.execute()
	return w.advanceRollouts() || acted
}

// settle runs until nothing happens even as time passes. It returns false if that is never.
func (w *world) settle() bool {
	for idle, steps := 0, 0; idle < 3; steps++ {
		if idle++; w.step() {
			idle = 0
		} else {
			w.now = w.now.Add(catchUpPause)
		}
		if steps > 1000 {
			return false
		}
	}
	return true
}

func (w *world) status() wire.AppStatus { return Status(w.app, w.observe()) }

// summary returns each hive's version and that of its secret, if it is up, or else its state.
func (w *world) summary() string {
	var all []string
	for _, h := range w.hives {
		if spec, _ := agentconfig.Parse(h.agent.Config); h.agent.State == wire.Up && len(spec.Command) > 1 {
			all = append(all, strings.TrimSuffix(spec.Command[1]+"/"+spec.EnvSecrets["P"].Version, "/"))
		} else {
			all = append(all, cmp.Or(string(h.agent.State), "-"))
		}
	}
	return strings.Join(all, " ")
}
