package machine

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/internal/pacing"
	"muster/runtime/store"
	"muster/wire"
)

// Millis is a duration in milliseconds, or a point in time in milliseconds since the Unix epoch.
type Millis int64

func (m Millis) String() string { return (time.Duration(m) * time.Millisecond).String() }

// Plan is the validated request of a rollout, with defaults applied.
type Plan struct {
	Agents     map[string]*wire.Agent `json:"agents"`         // the change, by agent name
	Steps      []string               `json:"steps"`          // cumulative hive counts ("5") or percentages ("10%")
	MaxOff     int                    `json:"max_off"`        // failure budget: how many hives may be unhealthy at once
	HealthyFor Millis                 `json:"healthy_for_ms"` // how long a hive must match its desired state to be healthy
	Deadline   Millis                 `json:"deadline_ms"`    // progress deadline: total time a hive may be unhealthy before it counts as failed
	OnFailure  string                 `json:"on_failure"`     // "halt", or "return" to roll back
}

// maxAgents limits the size of a plan, which is stored in every revision of the rollout's record.
const maxAgents = 100

// Parse validates a start request and returns its plan.
func Parse(s wire.RolloutStart) (p Plan, err error) {
	if err := validateSelection(s); err != nil {
		return p, err
	}
	if p.Agents, err = normalizeAgents(s.Agents); err != nil {
		return p, err
	}
	pace, err := pacing.Parse(s)
	if err != nil {
		return p, err
	}
	p.Steps, p.MaxOff, p.OnFailure = pace.Steps, pace.MaxUnhealthy, cmp.Or(s.OnFailure, wire.OnFailureHalt)
	p.HealthyFor, p.Deadline = Millis(pace.HealthyFor.Milliseconds()), Millis(pace.Deadline.Milliseconds())
	return p, p.validate()
}

// validate checks the plan's limits and steps. Where the command line and the NATS API name a field
// or value differently, its errors give both names.
func (p *Plan) validate() error {
	if p.OnFailure != wire.OnFailureHalt && p.OnFailure != wire.OnFailureReturn {
		return wire.Invalid("on_failure", `on_failure must be "halt" or "return"; only the muster command accepts "rollback" for "return"`)
	}
	return pacing.Pace{
		Steps: p.Steps, MaxUnhealthy: p.MaxOff, HealthyFor: time.Duration(p.HealthyFor) * time.Millisecond, Deadline: time.Duration(p.Deadline) * time.Millisecond,
	}.Check()
}

// validateSelection checks the fields of a request that select hives: by label (Select), by name
// (Hives) or all of them, minus Exclude.
func validateSelection(s wire.RolloutStart) error {
	given := slices.DeleteFunc([]bool{s.Select != nil, s.Hives != nil, s.All}, func(isSet bool) bool { return !isSet })
	switch {
	case len(given) != 1:
		return wire.Invalid("select", `choose hives with exactly one of select, hives and "all":true`)
	case s.Select != nil && len(s.Select) == 0:
		return wire.Invalid("select", `select has no labels; use "all":true to choose every hive`)
	case s.Hives != nil && len(s.Hives) == 0:
		return wire.Invalid("hives", "hives is empty")
	}
	for i, name := range s.Hives {
		if !wire.ValidName(name) {
			return wire.CheckName(fmt.Sprintf("hives[%d]", i), name)
		}
	}
	for i, name := range s.Exclude {
		if !wire.ValidName(name) {
			return wire.CheckName(fmt.Sprintf("exclude[%d]", i), name)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(s.Select)) {
		if !wire.ValidName(key) || !wire.ValidName(s.Select[key]) {
			return wire.Invalid("select."+key, "keys and values of select must match %s", wire.NamePattern)
		}
	}
	return nil
}

// normalizeAgents validates the change, and returns a copy with configs and patches in compact
// JSON, the form that declare uses. normalizeAgents rejects a change that declare would reject
// regardless of the hive.
func normalizeAgents(agents map[string]*wire.Agent) (map[string]*wire.Agent, error) {
	if len(agents) == 0 || len(agents) > maxAgents {
		return nil, wire.Invalid("agents", `agents is required, with 1 to %d entries, for example {"web":{"state":"up"}}`, maxAgents)
	}
	all, size := map[string]*wire.Agent{}, 0
	for _, name := range slices.Sorted(maps.Keys(agents)) {
		a, field := agents[name], "agents."+name
		switch {
		case !wire.ValidName(name):
			return nil, wire.Invalid(field, "invalid agent name in agents: it must match %s", wire.NamePattern)
		case a == nil:
			return nil, wire.Invalid(field, "%s must be an object", field)
		case *a == wire.Agent{}:
			return nil, wire.Invalid(field+".state", "%s needs a state, a config or a patch", field)
		case a.State != "" && !a.State.Valid():
			return nil, wire.Invalid(field+".state", "%s.state must be one of up, offline, paused, destroyed", field)
		case a.Config != "" && a.Patch != "":
			return nil, wire.Invalid(field+".patch", "give %[1]s.config or %[1]s.patch, not both", field)
		}
		all[name] = &wire.Agent{State: a.State}
		config, dst, suffix := jsontext.Value(a.Config), &all[name].Config, ".config"
		if a.Patch != "" {
			config, dst, suffix = jsontext.Value(a.Patch), &all[name].Patch, ".patch"
		}
		if field += suffix; len(config) > 0 && config.Compact() != nil {
			return nil, wire.Invalid(field, "%s must be an object", field)
		}
		if len(config) > wire.ConfigMax {
			return nil, store.TooLarge(field, len(config), wire.ConfigMax).With("field", field)
		}
		size += len(config)
		*dst = wire.Config(config)
	}
	if size > wire.ConfigsPerHive {
		return nil, store.TooLarge("the total of the agents' configs", size, wire.ConfigsPerHive)
	}
	return all, nil
}

// stepTarget returns how many hives, out of the given total, must be changed by the end of
// p.Steps[step]. Percentages are rounded up. A count is returned as it is, even if it exceeds the
// total.
func (p *Plan) stepTarget(step, hives int) int {
	n, isPercent := pacing.ParseStep(p.Steps[step])
	if isPercent {
		return (n*hives + 99) / 100
	}
	return n
}

// isOfApp reports whether the plan rolls out a version of an app.
func (p *Plan) isOfApp() bool {
	for _, a := range p.Agents {
		if stamp, _ := agentconfig.StampOf(a.Config); stamp.Version == 0 || len(p.Agents) > 1 {
			return false
		}
	}
	return true
}

// hasCatchUp reports whether an app will bring the hives that this rollout omits to its good version.
// Only an app that has none yet sets the agent's state.
func (p *Plan) hasCatchUp() bool { return p.isOfApp() && p.Agents[p.agentNames()[0]].State == "" }

// agentNames returns the names of the plan's agents, sorted.
func (p *Plan) agentNames() []string { return slices.Sorted(maps.Keys(p.Agents)) }

// Reversible returns the sorted names of the agents whose change can be rolled back, which are all
// that the plan does not destroy. [Plan.Revertible] narrows that list for one hive; the zero Hive
// excludes nothing.
func (p *Plan) Reversible() []string { return p.Revertible(&Hive{}) }

// Shared returns the first agent, in name order, that both plans change, or "" if there is none.
func (p *Plan) Shared(other *Plan) string {
	for _, name := range p.agentNames() {
		if other.Agents[name] != nil {
			return name
		}
	}
	return ""
}
