package hive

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

func (s *story) set(t *testing.T, state wire.State, config string) {
	t.Helper()
	if err := s.declare(s.revision+1, recordOf(state, config)); err != nil {
		t.Fatal(err)
	}
}

// serving returns a story whose agent runs webConfig and is registered.
func serving(t *testing.T) *story {
	s := &story{runnerPlan(), start}
	s.set(t, wire.Up, webConfig)
	s.bring()
	s.see("y")
	return s
}

// restart replaces the plan by that of a new hive process, which adopts the agent.
func (s *story) restart(k kept) {
	s.plan = runnerPlan()
	s.restore(k)
	s.found("a", 1, start)
	if a := s.agents["a"]; a.config == webConfig {
		a.has = webConfig
	}
}

func TestAdmission_RejectedConfigLeavesTheLastOneInForce(t *testing.T) {
	for _, bad := range []string{
		`{"comand":["web"]}`, `{"env":{"V":"2"}}`, `{"version":2}`, `{"command":"web"}`, `{"command":["new"],"service":"web"}`,
	} {
		s := serving(t)
		inForce := func(when string) {
			t.Helper()
			s.see("y")
			if l := s.line(); l.State != wire.Up || !strings.Contains(l.Error, "stays in force") ||
				l.ConfigHash != wire.Config(webConfig).Hash() || !s.agents["a"].serves {
				t.Errorf("%s, %s: %+v", bad, when, l)
			}
		}
		if s.set(t, wire.Up, bad); s.bring() != "" {
			t.Errorf("%s changes the agent", bad)
		}
		inForce("at first")

		s.end("a", "killed", 0, s.now)
		s.now = s.next(s.now)
		s.bring()
		inForce("after a crash")

		s.restart(kept{Agents: s.checkpoints()})
		if err := s.assume(2, recordOf(wire.Up, bad)); err != nil {
			t.Fatal(err)
		}
		s.bring()
		inForce("after an offline start")

		s.restart(kept{Revision: 1, Record: string(recordOf(wire.Up, webConfig))})
		s.set(t, wire.Up, bad)
		s.bring()
		inForce("after an upgrade")

		if s.set(t, wire.Up, webConfig); s.bring() != "" || s.line().Error != "" {
			t.Errorf("%s, rolled back: %+v", bad, s.line())
		}
	}
}

func TestAdmission_ConfigInForce(t *testing.T) {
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
		s := &story{runnerPlan(), start}
		for words := strings.Fields(steps); len(words) > 0; words = words[2:] {
			s.set(t, wire.State(words[0]), words[1])
			s.bring()
		}
		got, line := s.agents["a"].has, s.line()
		if line.Error != "" {
			got += " error"
		}
		if line.Warning != "" {
			got += " warning"
		}
		if got != want {
			t.Errorf("%s: %s, want %s", steps, got, want)
		}
	}
}

func TestAdmission_SparesAProcessWhoseConfigIsLost(t *testing.T) {
	s := serving(t)
	s.restart(kept{})
	if s.set(t, wire.Up, `{"version":2}`); s.bring() != "" || s.line().Error == "" {
		t.Errorf("the process is stopped, or there is no error: %+v", s.line())
	}
}

func TestAdmission_EqualValueOnlyChangesTheHash(t *testing.T) {
	const reordered = `{"service":{"drain":"3s","name":"web","address":":80"},"env":{"A":"2","B":"1"},"command":["web"]}`
	hook := &story{newPlan(), start}
	hook.set(t, wire.Up, webConfig)
	hook.done(hook.start(start)[0], "", start)
	for _, s := range []*story{serving(t), hook} {
		s.set(t, wire.Up, reordered)
		if did, l := s.bring(), s.line(); did != "" || l.State != wire.Up || l.ConfigHash != wire.Config(reordered).Hash() {
			t.Errorf("runner %t: does %q, reports %+v", s.runner, did, l)
		}
	}
}

func TestAdmission_HiveThatRunsNothing(t *testing.T) {
	for config, want := range map[string]string{`{"command":["/missing"]}`: "a:unknown!", `{"command":"x"}`: "a:unknown!", `{"version":2}`: "a:up"} {
		h, err := Open(Config{Name: "h1"})
		if err != nil {
			t.Fatal(err)
		}
		s := &story{h.plan, start}
		s.set(t, wire.Up, config)
		s.done(s.start(start)[0], "", start)
		if got, e := reports(s.plan), s.line().Error; got != want || e != "" && !strings.Contains(e, "--run or --on-change") {
			t.Errorf("%s: %s %q, want %s", config, got, e, want)
		}
	}
}

// A hook that got the successor's config would delete the successor's volume.
func TestAdmission_PredecessorIsDestroyedWithItsOwnConfig(t *testing.T) {
	p := settled(t, "a:up:1")
	if err := p.declare(3, []byte(`{"agents":{"a":{"state":"up","replaces":2,"config":{"n":2}}}}`)); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`destroyed {"n":1}`, `up {"n":2}`} {
		do := p.start(start)[0]
		if got := fmt.Sprint(do.state, " ", p.agents["a"].change.config); got != want {
			t.Errorf("%s, want %s", got, want)
		}
		p.done(do, "", start)
	}
}

func TestPrune_ForgetsDestroyedAgents(t *testing.T) {
	for _, p := range []*plan{newPlan(), runnerPlan()} {
		s := &story{p, start}
		for i := range 20 {
			for _, state := range []string{"up", "destroyed"} {
				must(t, p, p.revision+1, fmt.Sprintf("a%d:%s", i, state))
				s.bring()
				p.prune()
			}
		}
		must(t, p, p.revision+1, "")
		if r := p.report(start); len(r.Agents)+len(r.Before) > 0 {
			t.Errorf("runner %t: reports %+v", p.runner, r)
		}
		if p.prune(); len(p.agents)+len(p.order)+len(p.queue)+len(p.checkpoints()) > 0 {
			t.Errorf("runner %t: keeps %v", p.runner, p.agents)
		}
	}
}

func TestPrune_RemembersUndeclaredData(t *testing.T) {
	p := runnerPlan()
	p.found("a", 1, time.Time{})
	must(t, p, 2, "")
	p.prune()
	if err := p.declare(4, replacing(3)); err != nil || todo(p, start) != "a:destroyed" {
		t.Errorf("a successor inherits the data: %v", err)
	}
}
