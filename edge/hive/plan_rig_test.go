package hive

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
func mustDeclare(t failer, p *plan, revision uint64, agents string) {
	t.Helper()
	if err := p.setDeclaration(revision, declared(agents)); err != nil {
		t.Fatal(err)
	}
}

// startDue starts the changes that are due, and lists them as "agent:state".
func startDue(p *plan, now time.Time) string {
	var out []string
	for _, a := range p.startChanges(now) {
		out = append(out, a.agent+":"+string(a.state))
	}
	return strings.Join(out, " ")
}

// reports lists the agents in the plan's report as "agent:state", followed by "!" if there is an
// error.
func reports(p *plan) string {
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
func reconciled(t failer, agents string) *plan {
	p := newPlan()
	mustDeclare(t, p, 1, agents)
	for actions := p.startChanges(start); len(actions) > 0; actions = p.startChanges(start) {
		for _, a := range actions {
			p.finishChange(a, "", start)
		}
	}
	return p
}
