package plan

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"muster/wire"
)

const webConfig = `{"command":["web"],"env":{"B":"1","A":"2"},"service":{"name":"web","address":":80","drain":"3s"}}`

func recordOf(state wire.State, config string) []byte {
	return fmt.Appendf(nil, `{"agents":{"a":{"state":%q,"config":%s}}}`, state, config)
}

func (s *scenario) set(t *testing.T, state wire.State, config string) {
	t.Helper()
	if err := s.SetDeclaration(s.revision+1, recordOf(state, config), start); err != nil {
		t.Fatal(err)
	}
}

// serving returns a scenario whose agent runs webConfig and is registered.
func serving(t *testing.T) *scenario {
	s := &scenario{runnerPlan(), start}
	s.set(t, wire.Up, webConfig)
	s.applyDue()
	s.runChecks("y")
	return s
}

// restart replaces the plan by that of a new hive process, which adopts the agent.
func (s *scenario) restart(k Saved) {
	s.Plan = runnerPlan()
	s.Restore(k)
	s.Adopt("a", 1, start)
	if a := s.agents["a"]; a.config == webConfig {
		a.appliedConfig = webConfig
	}
}

func TestAdmission_RejectedConfigKeepsTheAcceptedOne(t *testing.T) {
	for _, bad := range []string{
		`{"comand":["web"]}`, `{"env":{"V":"2"}}`, `{"version":2}`, `{"command":"web"}`, `{"command":["new"],"service":"web"}`,
	} {
		s := serving(t)
		expectInEffect := func(when string) {
			t.Helper()
			s.runChecks("y")
			if l := s.entry(); l.State != wire.Up || !strings.Contains(l.Error, "stays in effect") ||
				l.ConfigHash != wire.Config(webConfig).Hash() || !s.agents["a"].wantRegistered {
				t.Errorf("%s, %s: %+v", bad, when, l)
			}
		}
		if s.set(t, wire.Up, bad); s.applyDue() != "" {
			t.Errorf("%s changes the agent", bad)
		}
		expectInEffect("at first")

		s.ProcessExited("a", "killed", 0, s.now)
		s.now = s.NextWakeup(s.now)
		s.applyDue()
		expectInEffect("after a crash")

		s.restart(Saved{Agents: s.checkpoints()})
		if err := s.SetCachedDeclaration(2, recordOf(wire.Up, bad)); err != nil {
			t.Fatal(err)
		}
		s.applyDue()
		expectInEffect("after an offline start")

		s.restart(Saved{Revision: 1, Record: string(recordOf(wire.Up, webConfig))})
		s.set(t, wire.Up, bad)
		s.applyDue()
		expectInEffect("after an upgrade")

		if s.set(t, wire.Up, webConfig); s.applyDue() != "" || s.entry().Error != "" {
			t.Errorf("%s, rolled back: %+v", bad, s.entry())
		}
	}
}

func TestAdmission_ConfigInEffect(t *testing.T) {
	const runs, typo, plain = `{"command":["web"]}`, `{"comand":["web"]}`, `{"version":2}`
	for steps, want := range map[string]string{
		"up " + plain:                                       plain,
		"up " + typo:                                        " error",
		"up " + runs + " up {}":                             "",
		"up " + runs + " up {} up " + plain:                 plain,
		"up " + runs + " offline " + plain:                  plain,
		"up " + runs + " offline " + typo:                   runs + " warning",
		"up " + runs + " paused " + plain:                   runs + " warning",
		"up " + runs + " destroyed " + runs + " up " + typo: " error",
		`up {"command":["web"],"evn":{}}`:                   `{"command":["web"],"evn":{}} warning`,
		`up {"command":["web"],"service":1}`:                `{"command":["web"],"service":1} error`,
	} {
		s := &scenario{runnerPlan(), start}
		for words := strings.Fields(steps); len(words) > 0; words = words[2:] {
			s.set(t, wire.State(words[0]), words[1])
			s.applyDue()
		}
		got, entry := s.agents["a"].appliedConfig, s.entry()
		if entry.Error != "" {
			got += " error"
		}
		if entry.Warning != "" {
			got += " warning"
		}
		if got != want {
			t.Errorf("%s: %s, want %s", steps, got, want)
		}
	}
}

func TestAdmission_SparesAProcessWhoseConfigIsLost(t *testing.T) {
	s := serving(t)
	s.restart(Saved{})
	if s.set(t, wire.Up, `{"version":2}`); s.applyDue() != "" || s.entry().Error == "" {
		t.Errorf("the process is stopped, or there is no error: %+v", s.entry())
	}
}

func TestAdmission_EqualValueOnlyChangesTheHash(t *testing.T) {
	const reordered = `{"service":{"drain":"3s","name":"web","address":":80"},"env":{"A":"2","B":"1"},"command":["web"]}`
	hook := &scenario{newPlan(), start}
	hook.set(t, wire.Up, webConfig)
	hook.FinishChange(hook.StartChanges(start)[0].Action, "", start)
	for _, s := range []*scenario{serving(t), hook} {
		s.set(t, wire.Up, reordered)
		if did, l := s.applyDue(), s.entry(); did != "" || l.State != wire.Up || l.ConfigHash != wire.Config(reordered).Hash() {
			t.Errorf("runner %t: starts %q, reports %+v", s.opts.HasRunner, did, l)
		}
	}
}

// A hook that got the successor's config would delete the successor's volume.
func TestAdmission_PredecessorIsDestroyedWithItsOwnConfig(t *testing.T) {
	p := reconciled(t, "a:up:1")
	if err := p.SetDeclaration(3, []byte(`{"agents":{"a":{"state":"up","replaces":2,"config":{"n":2}}}}`), start); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`destroyed {"n":1}`, `up {"n":2}`} {
		do := p.StartChanges(start)[0]
		if got := fmt.Sprint(do.State, " ", do.Config); got != want {
			t.Errorf("%s, want %s", got, want)
		}
		p.FinishChange(do.Action, "", start)
	}
}

func TestPrune_ForgetsDestroyedAgents(t *testing.T) {
	for _, p := range []*Plan{newPlan(), runnerPlan()} {
		s := &scenario{p, start}
		for i := range 20 {
			for _, state := range []string{"up", "destroyed"} {
				mustDeclare(t, p, p.revision+1, fmt.Sprintf("a%d:%s", i, state))
				s.applyDue()
				p.Prune()
			}
		}
		mustDeclare(t, p, p.revision+1, "")
		if r := p.report(start); len(r.Agents)+len(r.Before) > 0 {
			t.Errorf("runner %t: reports %+v", p.opts.HasRunner, r)
		}
		if p.Prune(); len(p.agents)+len(p.sorted)+len(p.checkQueue)+len(p.checkpoints()) > 0 {
			t.Errorf("runner %t: keeps %v", p.opts.HasRunner, p.agents)
		}
	}
}

func TestPrune_RemembersUndeclaredData(t *testing.T) {
	p := runnerPlan()
	p.Adopt("a", 1, time.Time{})
	mustDeclare(t, p, 2, "")
	p.Prune()
	if err := p.SetDeclaration(4, replacing(3), start); err != nil || startDue(p, start) != "a:destroyed" {
		t.Errorf("a successor inherits the data: %v", err)
	}
}

func TestAdmission_WaitsForTheProgram(t *testing.T) {
	const next = `{"command":["new"]}`
	s := serving(t)
	s.set(t, wire.Up, next)
	s.findPrograms("not found")
	if did, got := s.applyDue(), s.entry(); did != "" || got.State != wire.Up || got.ConfigHash != wire.Config(webConfig).Hash() ||
		got.Error != "not found; the previous version keeps running" || !s.agents["a"].wantRegistered {
		t.Errorf("starts %q, reports %+v", did, got)
	}
	s.runChecks("n") // no drain
	if s.applyDue(); s.entry().ConfigHash != wire.Config(next).Hash() {
		t.Errorf("once the program is installed: %+v", s.entry())
	}
}

func TestAdmission_OldConfigDoesNotStartDuringTheLookup(t *testing.T) {
	saved := Saved{Agents: serving(t).checkpoints()}
	s := &scenario{runnerPlan(), start}
	s.Restore(saved) // as after a reboot
	if s.set(t, wire.Up, `{"command":["new"]}`); startDue(s.Plan, s.now) != "" {
		t.Error("the old config starts")
	}
	if s.findPrograms("not found"); s.applyDue() != "a:up" || s.agents["a"].appliedConfig != webConfig {
		t.Error("the old config does not start after a failed lookup")
	}
}
