package machine

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/runtime/store"
	"muster/wire"
)

// Millis is a duration, or a time since 1970, in milliseconds.
type Millis int64

func (m Millis) String() string { return (time.Duration(m) * time.Millisecond).String() }

// Plan is what a rollout was asked to do, checked and with its defaults.
type Plan struct {
	Agents     map[string]*wire.Agent `json:"agents"`
	Steps      []string               `json:"steps"`
	MaxOff     int                    `json:"max_off"`
	HealthyFor Millis                 `json:"healthy_for_ms"`
	Deadline   Millis                 `json:"deadline_ms"`
	OnFailure  string                 `json:"on_failure"`
}

// Limits of a plan, which stands in every revision of the record.
const (
	maxSteps  = 100
	maxAgents = 100
)

const lastStep = "100%"

// Parse checks a request.
func Parse(s wire.RolloutStart) (p Plan, err error) {
	if err := checkChoice(s); err != nil {
		return p, err
	}
	p = Plan{Steps: s.Steps, MaxOff: 1, OnFailure: cmp.Or(s.OnFailure, wire.OnFailureHalt)}
	if s.Steps == nil {
		p.Steps = []string{lastStep}
	}
	if s.MaxOff != nil {
		p.MaxOff = *s.MaxOff
	}
	if p.Agents, err = compact(s.Agents); err != nil {
		return p, err
	}
	if p.HealthyFor, err = duration("healthy_for", cmp.Or(s.HealthyFor, "30s")); err != nil {
		return p, err
	}
	if p.Deadline, err = duration("deadline", cmp.Or(s.Deadline, "5m")); err != nil {
		return p, err
	}
	return p, p.check()
}

func (p *Plan) check() error {
	switch {
	case p.MaxOff < 1:
		return wire.Invalid("max_off", "max_off must be 1 or more")
	case p.Deadline <= 0:
		return wire.Invalid("deadline", "deadline must be above 0, as in 5m")
	case p.HealthyFor >= p.Deadline:
		return wire.Invalid("healthy_for", "healthy_for (%s) must be shorter than deadline (%s), or every hive would fail", p.HealthyFor, p.Deadline)
	case p.OnFailure != wire.OnFailureHalt && p.OnFailure != wire.OnFailureReturn:
		return wire.Invalid("on_failure", "on_failure must be halt or return")
	}
	return checkSteps(p.Steps)
}

func checkChoice(s wire.RolloutStart) error {
	given := 0
	for _, is := range []bool{s.Select != nil, s.Hives != nil, s.All} {
		if is {
			given++
		}
	}
	switch {
	case given != 1:
		return wire.Invalid("select", `say which hives with exactly one of select, hives and "all":true`)
	case s.Select != nil && len(s.Select) == 0:
		return wire.Invalid("select", `select names no label; for every hive say "all":true`)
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

// compact refuses what declare would refuse for every hive, and has configs as declare stores them.
func compact(agents map[string]*wire.Agent) (map[string]*wire.Agent, error) {
	if len(agents) == 0 || len(agents) > maxAgents {
		return nil, wire.Invalid("agents", `agents is required, with 1 to %d of them, as in {"web":{"state":"up"}}`, maxAgents)
	}
	all, size := map[string]*wire.Agent{}, 0
	for _, name := range slices.Sorted(maps.Keys(agents)) {
		a, field := agents[name], "agents."+name
		switch {
		case !wire.ValidName(name):
			return nil, wire.Invalid(field, "a member of agents is not a name: it must match %s", wire.NamePattern)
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
		config, into, key := jsontext.Value(a.Config), &all[name].Config, ".config"
		if a.Patch != "" {
			config, into, key = jsontext.Value(a.Patch), &all[name].Patch, ".patch"
		}
		if field += key; len(config) > 0 && config.Compact() != nil {
			return nil, wire.Invalid(field, "%s must be an object", field)
		}
		if len(config) > wire.ConfigMax {
			return nil, store.TooLarge(field, len(config), wire.ConfigMax).With("field", field)
		}
		size += len(config)
		*into = wire.Config(config)
	}
	if size > wire.ConfigsPerHive {
		return nil, store.TooLarge("the configs of the agents together", size, wire.ConfigsPerHive)
	}
	return all, nil
}

func duration(field, text string) (Millis, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return 0, wire.Invalid(field, "%s must be a duration, as in 30s or 5m", field)
	}
	return Millis(d.Milliseconds()), nil
}

// checkSteps compares numbers with numbers and shares with shares: which of "5" and "10%" is more depends on the fleet.
func checkSteps(steps []string) error {
	if len(steps) == 0 || len(steps) > maxSteps || steps[len(steps)-1] != lastStep {
		return wire.Invalid("steps", `steps must end with "100%%", and be at most %d, as in ["1","10%%","100%%"]`, maxSteps)
	}
	before := map[bool]int{}
	for i, step := range steps {
		n, share := parseStep(step)
		field := fmt.Sprintf("steps[%d]", i)
		if n == 0 {
			return wire.Invalid(field, `%s must be a number of hives from "1", or a share from "1%%" to "100%%"`, field)
		}
		if n < before[share] {
			return wire.Invalid(field, "%s is less than an earlier one; a step counts all hives changed so far", field)
		}
		before[share] = n
	}
	return nil
}

// parseStep returns 0 for what is no step.
func parseStep(step string) (n int, share bool) {
	digits, share := strings.CutSuffix(step, "%")
	n, err := strconv.Atoi(digits)
	if err != nil || n < 1 || share && n > 100 || strconv.Itoa(n) != digits {
		return 0, false
	}
	return n, share
}

// reach is how many of so many hives are changed at the end of a step.
func (p *Plan) reach(step, hives int) int {
	n, share := parseStep(p.Steps[step])
	if share {
		return (n*hives + 99) / 100
	}
	return n
}

// names returns the plan's agents in order.
func (p *Plan) names() []string { return slices.Sorted(maps.Keys(p.Agents)) }

// Reversible are the agents whose change can be taken back, in order.
func (p *Plan) Reversible() []string {
	return slices.DeleteFunc(p.names(), func(name string) bool { return p.Agents[name].State == wire.Destroyed })
}

// Shared is the first agent that two plans both change; "" for none.
func (p *Plan) Shared(other *Plan) string {
	for _, name := range p.names() {
		if other.Agents[name] != nil {
			return name
		}
	}
	return ""
}
