package call

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/screen"
	"muster/internal/agentconfig"
	"muster/wire"
)

// This file checks the configs of agents (workloads) before they are sent. A hive (host) passes
// each config either to the built-in process runner, `muster hive --run`, or to a hook, which is a
// shell command supplied by the operator. The client cannot tell which of the two a hive uses.
//
// A plan is the change that `muster apply` makes to one hive. Its body.Agents holds every agent in
// the input files, and its Agents holds only those that would change. A feature is an optional
// config capability that a hive lists in its status if its Muster release supports it.

// warning describes a probable mistake in a config. It is not an error, because a hook may accept
// any config.
type warning struct {
	field         string // dotted path within the config, or "" for the whole config
	text          string
	runnerRejects bool // the built-in runner would not start the agent
}

// lint returns a warning about config, or nil. previous is the agent's current config, or "" if it
// has none.
func lint(config, previous wire.Config) *warning {
	const rejectionNote = "; `muster hive --run` would reject this config"
	spec, err := agentconfig.Parse(config)
	if e, ok := errors.AsType[*agentconfig.Error](err); ok {
		return &warning{e.Field, e.Error() + rejectionNote, true}
	}
	if text := spec.Warning(); text != "" {
		return &warning{field: spec.Suspect(), text: text}
	}
	if before, _ := agentconfig.Parse(previous); before.Command != nil && spec.Command == nil && len(spec.Unknown) > 0 {
		return &warning{text: `config has no "command", but the config that it replaces has one` + rejectionNote, runnerRejects: true}
	}
	return nil
}

// preflight sets the plan's warnings. It sets p.blocked, which makes apply skip the hive, if a
// changed config needs a feature and the hive either reports that it lacks the feature or its
// status request fails. current and next are the hive's agents before and after the change.
// preflight requests the hive's status only if the result depends on it.
func (p *plan) preflight(ctx context.Context, client *caller, current, next map[string]wire.Agent) {
	p.warnings, p.blocked = map[string]*warning{}, nil
	warnsOnUnchanged := false
	for name := range p.body.Agents {
		_, changed := p.Agents[name]
		if w := lint(next[name].Config, current[name].Config); w != nil && next[name].State != wire.Destroyed && (changed || w.runnerRejects) {
			p.warnings[name], warnsOnUnchanged = w, warnsOnUnchanged || !changed
		}
	}
	// An empty status has no features, so this tests whether any changed config needs a feature.
	needsFeatures := checkFeatures(p.Agents, current, wire.HiveStatus{}) != nil
	if !needsFeatures && !warnsOnUnchanged {
		return
	}
	status, hasReported, err := hiveStatus(ctx, client, p.Hive)
	if err != nil && needsFeatures {
		p.blocked = fmt.Errorf("check which config features the hive supports: %w", err)
	} else if hasReported {
		p.blocked = checkFeatures(p.Agents, current, status)
	}
	maps.DeleteFunc(p.warnings, func(name string, _ *warning) bool {
		_, changed := p.Agents[name]
		// the hive runs this config successfully, so the warning is a false alarm
		return !changed && status.Agents[name].InSync
	})
}

// hiveStatus returns a hive's status, and whether the hive has ever sent a status report.
func hiveStatus(ctx context.Context, client *caller, hive string) (status wire.HiveStatus, hasReported bool, err error) {
	err = client.request(ctx, wire.Subject(wire.Declare, "status", hive), nil, &status)
	if !hasCode(err, wire.HiveNotDeclared) {
		return status, status.AgeMS != nil, err // AgeMS, the age of the last report, is nil if there is none
	}
	// A hive can report before any desired state is stored for it. The error's details then contain
	// its features.
	features, hasReported := client.errorBody(err).Details["features"].([]any)
	for _, f := range features {
		status.Features = append(status.Features, fmt.Sprint(f))
	}
	return status, hasReported, nil
}

// checkFeatures returns an error if a changed config needs a feature that is not in the hive's
// status.
func checkFeatures(changed map[string]wire.AgentChange, current map[string]wire.Agent, status wire.HiveStatus) error {
	for _, name := range slices.Sorted(maps.Keys(changed)) {
		next := changed[name].To
		if next.State == wire.Destroyed || next.Config == current[name].Config {
			continue
		}
		var running wire.Config                                        // the config that the hive is known to run; its features count as supported
		if a := status.Agents[name]; a.InSync && a.Wanted == wire.Up { // Wanted is the desired state
			running = current[name].Config
		}
		if missing := agentconfig.Missing(next.Config, running, status.Features); len(missing) > 0 {
			e := wire.Invalid("agents."+name+".config", "upgrade this hive: agent %s uses %s, which the hive does not support", name, agentconfig.Describe(missing))
			return cli.Exit(cli.Refused, e.With("missing", missing))
		}
	}
	return nil
}

// printWarnings prints the first maxShown warnings of all plans with their files and lines, and the
// number of remaining ones. A warning about a config that many hives share through a YAML anchor is
// printed once.
func printWarnings(out io.Writer, fleet manifest.Fleet, plans []*plan) {
	const maxShown = 20
	seen := map[string]bool{}
	for _, p := range plans {
		for _, name := range slices.Sorted(maps.Keys(p.warnings)) {
			w, parent := p.warnings[name], ".config."
			if p.body.Agents[name].Patch != "" {
				parent = ".patch."
			}
			location := fleet[p.Hive].Place(map[string]any{"field": "agents." + name + parent + w.field}) // "file:line"
			line := fmt.Sprintf("%s: agent %s: %s", location, name, w.text)
			if !seen[line] && len(seen) < maxShown {
				fmt.Fprintln(out, "muster: warning:", screen.Safe(line))
			}
			seen[line] = true
		}
	}
	if len(seen) > maxShown {
		fmt.Fprintf(out, "muster: and %d more warnings\n", len(seen)-maxShown)
	}
}

// printConfigWarnings prints warnings about the "config" and "agents" fields of any request body.
func printConfigWarnings(out io.Writer, body requestBody) {
	if w := lint(wire.Config(body["config"]), ""); w != nil {
		fmt.Fprintln(out, "muster: warning:", screen.Safe(w.text))
	}
	var agents map[string]wire.Agent
	_ = json.Unmarshal(body["agents"], &agents) // most requests have no such field
	for _, name := range slices.Sorted(maps.Keys(agents)) {
		if w := lint(agents[name].Config, ""); w != nil {
			fmt.Fprintln(out, "muster: warning: agent", screen.Safe(name+": "+w.text))
		}
	}
}
