package machine

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/agentconfig"
	"muster/internal/testing/property"
	"muster/wire"
)

// explorer changes a world at random, while replicas decide on old data and die at any step.
type explorer struct {
	*world
	pending []delayedEffect
	// mayStop holds the hives whose labels have changed, or that a prune or removal covers, since the app
	// last started them. The app may stop no other.
	mayStop map[string]bool
	// byHand holds the state that an operator has set on a hive, until the app may override it.
	byHand  map[string]wire.State
	edited  map[string]bool
	wasGood map[wire.Config]bool
}

type delayedEffect struct {
	run     func()
	expires time.Time
}

var roles = []string{"web", "front", "db"}

func (e *explorer) drawHive(t *rapid.T) *modelHive { return rapid.SampledFrom(e.hives).Draw(t, "hive") }

func (e *explorer) allowAllStops() {
	for _, h := range e.hives {
		e.mayStop[h.name] = true
	}
}

// user makes one request of an operator.
func (e *explorer) user(t *rapid.T) {
	switch kind := rapid.SampledFrom([]string{"apply", "apply", "apply", "label", "label", "rollback", "restart", "remove", "hand", "restore"}).Draw(t, "request"); kind {
	case "apply":
		def := definition(rapid.SampledFrom([]string{"a", "b", "c", "broken"}).Draw(t, "version"),
			rapid.SampledFrom([]string{"web", "web", "web", "front"}).Draw(t, "select"), rapid.SampledFrom([]string{"rollback", "halt"}).Draw(t, "policy"))
		if def.Prune = rapid.IntRange(0, 3).Draw(t, "prune") == 0; def.Prune {
			e.allowAllStops()
		}
		if err := e.apply(def); err != nil {
			t.Fatal(err)
		}
		if revision := e.revision; e.apply(def) != nil || e.revision != revision {
			t.Fatalf("an equal apply changed the app: %s", e.app.Encode())
		}
	case "label":
		h := e.drawHive(t)
		h.labels, e.mayStop[h.name] = map[string]string{"role": rapid.SampledFrom(roles).Draw(t, "role")}, true
	case "hand":
		e.changeByHand(t, e.drawHive(t))
	default:
		_ = e.update(func(a *App, c Caller) error { // a rejected request changes nothing
			if err := a.CheckChangeable("web"); err != nil {
				return err
			}
			switch kind {
			case "rollback":
				return a.RollBack(wire.AppRollback{To: rapid.IntRange(0, 2).Draw(t, "to")}, e.prepare, c)
			case "restart":
				return a.Restart(a.Current(), c)
			case "restore":
				a.Pause("r", c.Now)
				return nil
			}
			e.allowAllStops()
			return a.Remove("", c)
		})
	}
}

func (e *explorer) changeByHand(t *rapid.T, h *modelHive) {
	if h.agent.State != wire.Up {
		return
	}
	if state := rapid.SampledFrom([]wire.State{wire.Up, wire.Offline, wire.Destroyed}).Draw(t, "state"); state == wire.Up {
		e.declare(h, wire.Agent{Patch: `{"env":{"DEBUG":"1"}}`})
		e.edited[h.name] = true
	} else {
		e.declare(h, wire.Agent{State: state})
		e.byHand[h.name] = state
	}
}

// checkWrite checks one of the app's own changes to a hive.
func (e *explorer) checkWrite(t *rapid.T, h *modelHive, w Write) {
	switch {
	case h.agent.State == wire.Destroyed:
		t.Fatalf("%s: changed a destroyed agent", h.name)
	case w.Agent.Config != "" && h.agent.State == wire.Up:
		t.Fatalf("%s: replaced the config of a running agent without a rollout", h.name)
	case w.Agent.Config != "" && w.Agent.Config != markStopped && !e.wasGood[unstamped(w.Agent.Config)]:
		t.Fatalf("%s: declared a version that was never good: %s", h.name, w.Agent.Config)
	case w.Agent.State == wire.Offline && h.agent.State == wire.Up && !e.mayStop[h.name]:
		t.Fatalf("%s: stopped although its labels have not changed and nothing was pruned", h.name)
	}
}

func (e *explorer) check(t *rapid.T) {
	if good := e.app.Good; good != nil {
		if e.wasGood[unstamped(good.Config)] = true; strings.Contains(string(good.Config), "broken") {
			t.Fatalf("a broken version is good: %s", e.app.Encode())
		}
	}
	for name, state := range e.byHand {
		if got := e.hive(name).agent.State; got != state {
			t.Fatalf("%s was set %s by hand, and is now %s", name, state, got)
		}
	}
	if !e.app.Exists() {
		return
	}
	s := e.status()
	if good := e.app.Good; strings.Contains(s.Message, "rolled back to") && !slices.ContainsFunc(e.hives, func(h *modelHive) bool {
		return h.agent.State == wire.Up && DescribeConfig(h.agent.Config).Version == good.Number
	}) {
		t.Fatalf("%s, but no hive runs it", s.Message)
	}
	if s.State == wire.AppHealthy {
		for _, h := range e.hives {
			if e.app.Select.Matches(h.labels) && (h.isBroken() || h.agent.State == "") {
				t.Fatalf("the app is healthy, but %s has %+v", h.name, h.agent)
			}
		}
	}
}

// checkSettled checks the result once no operator and no replica has anything left to do.
func (e *explorer) checkSettled(t *rapid.T) {
	a := e.app
	kept := slices.DeleteFunc(slices.Collect(maps.Keys(e.rollouts)), func(name string) bool { return name == a.Last || a.Rollout != nil && name == a.Rollout.Name })
	if len(kept) > 0 || a.Removed || len(a.Retired) > 0 {
		t.Fatalf("rollouts %v are left over: %s", kept, a.Encode())
	}
	for _, h := range e.hives {
		selected := a.Select.Matches(h.labels)
		isFormer := slices.ContainsFunc(a.Former, func(s Selector) bool { return s.Matches(h.labels) })
		halted := a.Candidate != nil && (!a.Candidate.RolledBack || strings.Contains(e.status().Message, "the rollback has failed: "+h.name+" still has"))
		switch {
		case e.byHand[h.name] != "":
		case !selected && !isFormer && h.agent.State == wire.Up:
			t.Fatalf("%s is not selected, but runs the app: %s", h.name, a.Encode())
		case !selected || a.Good == nil:
		case h.agent.State != wire.Up:
			t.Fatalf("%s is selected, but has %+v: %s", h.name, h.agent, a.Encode())
		case !halted && !e.edited[h.name] && !agentconfig.Equal(unstamped(h.agent.Config), unstamped(a.Good.Config)):
			t.Fatalf("%s has %s instead of the good version: %s", h.name, h.agent.Config, a.Encode())
		}
	}
}

func (e *explorer) decideLater(*rapid.T) {
	for _, effect := range e.decide() {
		e.pending = append(e.pending, delayedEffect{effect, e.now.Add(RequestTimeout)})
	}
}

// deliver executes one delayed request. The others belong to replicas that have died.
func (e *explorer) deliver(t *rapid.T) {
	if len(e.pending) > 0 {
		e.pending[rapid.IntRange(0, len(e.pending)-1).Draw(t, "request")].run()
	}
}

func (e *explorer) passTime(t *rapid.T) {
	e.now = e.now.Add(rapid.SampledFrom([]time.Duration{time.Second, 3 * time.Second, time.Minute}).Draw(t, "time"))
	e.pending = slices.DeleteFunc(e.pending, func(d delayedEffect) bool { return !e.now.Before(d.expires) })
}

func TestProperty_AppConverges(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		e := &explorer{
			world:   newWorld(rapid.SliceOfN(rapid.SampledFrom(roles), 2, 4).Draw(t, "roles")...),
			mayStop: map[string]bool{}, byHand: map[string]wire.State{}, edited: map[string]bool{}, wasGood: map[wire.Config]bool{},
		}
		e.onWrite = func(h *modelHive, w Write) { e.checkWrite(t, h, w) }
		progress := func(t *rapid.T) {
			for range rapid.IntRange(1, 8).Draw(t, "steps") {
				e.step()
				e.check(t)
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"user": e.user, "progress": progress, "more progress": progress, "": e.check,
			"a replica decides": e.decideLater, "a delayed request arrives": e.deliver, "time passes": e.passTime,
		})
		_ = e.resume()
		for range 20 {
			e.step()
			e.check(t)
		}
		if !e.settle() {
			t.Fatalf("the app never settles: %s", e.app.Encode())
		}
		e.check(t)
		e.checkSettled(t)
	})
}
