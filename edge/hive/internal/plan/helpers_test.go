package plan

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

var start = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// declared builds a declaration from a list such as "a:up b:paused". "a:up:7" adds the config
// {"n":7}.
func declared(agents string) []byte {
	var fields []string
	for _, a := range strings.Fields(agents) {
		name, state, _ := strings.Cut(a, ":")
		state, config, hasConfig := strings.Cut(state, ":")
		if hasConfig {
			config = `,"config":{"n":` + config + `}`
		}
		fields = append(fields, fmt.Sprintf(`%q:{"state":%q%s}`, name, state, config))
	}
	return []byte(`{"agents":{` + strings.Join(fields, ",") + `}}`)
}

// failer is implemented by both [testing.T] and [rapid.T].
type failer interface {
	Helper()
	Fatal(...any)
}

// mustDeclare applies a declaration in the syntax of declared.
func mustDeclare(t failer, p *Plan, revision uint64, agents string) {
	t.Helper()
	if err := p.SetDeclaration(revision, declared(agents), start); err != nil {
		t.Fatal(err)
	}
}

// startDue starts the changes that are due, and lists them as "agent:state".
func startDue(p *Plan, now time.Time) string {
	var out []string
	for _, a := range p.StartChanges(now) {
		out = append(out, a.Agent+":"+string(a.State))
	}
	return strings.Join(out, " ")
}

// reports lists the agents in the plan's report as "agent:state", followed by "!" if there is an
// error.
func reports(p *Plan) string {
	r := p.report(start)
	var out []string
	for _, name := range slices.Sorted(maps.Keys(r.Agents)) {
		mark := ""
		if r.Agents[name].Error != "" {
			mark = "!"
		}
		out = append(out, name+":"+string(r.Agents[name].State)+mark)
	}
	return strings.Join(out, " ")
}

// reconciled returns a plan that has fully applied a declaration.
func reconciled(t failer, agents string) *Plan {
	p := newPlan()
	mustDeclare(t, p, 1, agents)
	for actions := p.StartChanges(start); len(actions) > 0; actions = p.StartChanges(start) {
		for _, a := range actions {
			p.FinishChange(a.Action, "", start)
		}
	}
	return p
}

func replacing(revision uint64) []byte {
	return fmt.Appendf(nil, `{"agents":{"a":{"state":"up","replaces":%d}}}`, revision)
}

// checkInterval is the interval between health checks in tests.
const checkInterval = 5 * time.Second

// newPlan returns the plan of a hive that uses hooks and trusts "replaces" without the history.
func newPlan() *Plan {
	p := New(Options{Hive: "h"})
	p.verifiesHistory = false
	return p
}

func runnerPlan() *Plan {
	p := newPlan()
	p.opts.HasRunner, p.opts.RunsConfigs, p.opts.CheckInterval = true, true, checkInterval
	p.restoreOffline(nil)
	return p
}
