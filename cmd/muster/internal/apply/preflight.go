package apply

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/precheck"
	"muster/cmd/muster/screen"
	"muster/internal/agentconfig"
	"muster/wire"
)

// This file checks the configs of agents before they are sent. A hive passes each config either to
// the runner or to a hook. The client cannot tell which of the two a hive uses.
//
// A plan's body.Agents holds every agent in the input files, and its Agents holds only those that
// would change. A feature is an optional config capability that a hive lists in its status if its
// Muster release supports it.

// preflight sets the plan's warnings. It sets p.blocked, which makes apply skip the hive, if a
// changed config needs a feature and the hive either reports that it lacks the feature or its
// status request fails. current and next are the hive's agents before and after the change.
// preflight requests the hive's status only if the result depends on it.
func (p *plan) preflight(ctx context.Context, client *caller.Client, current, next map[string]wire.Agent) {
	p.warnings, p.blocked = map[string]*precheck.Warning{}, nil
	warnsOnUnchanged := false
	for name := range p.body.Agents {
		_, changed := p.Agents[name]
		if w := precheck.Lint(next[name].Config, current[name].Config); w != nil && next[name].State != wire.Destroyed && (changed || w.RunnerRejects) {
			p.warnings[name], warnsOnUnchanged = w, warnsOnUnchanged || !changed
		}
	}
	// An empty status has no features, so this tests whether any changed config needs a feature.
	needsFeatures := checkFeatures(p.Agents, current, wire.HiveStatus{}) != nil
	if !needsFeatures && !warnsOnUnchanged {
		return
	}
	status, hasReported, err := client.HiveStatus(ctx, p.Hive)
	if err != nil && needsFeatures {
		p.blocked = fmt.Errorf("check which config features the hive supports: %w", err)
	} else if hasReported {
		p.blocked = checkFeatures(p.Agents, current, status)
	}
	maps.DeleteFunc(p.warnings, func(name string, _ *precheck.Warning) bool {
		_, changed := p.Agents[name]
		// the hive runs this config successfully, so the warning is a false alarm
		return !changed && status.Agents[name].InSync
	})
}

// checkFeatures returns an error if a changed config needs a feature that is not in the hive's
// status.
func checkFeatures(changed map[string]wire.AgentChange, current map[string]wire.Agent, status wire.HiveStatus) error {
	for _, name := range slices.Sorted(maps.Keys(changed)) {
		next := changed[name].To
		if next.State == wire.Destroyed || next.Config == current[name].Config {
			continue
		}
		var running wire.Config // the config that the hive is known to run; its features count as supported
		if a := status.Agents[name]; a.InSync && a.Wanted == wire.Up {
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
			location := fleet[p.Hive].Place(map[string]any{"field": "agents." + name + parent + w.Field}) // "file:line"
			line := fmt.Sprintf("%s: agent %s: %s", location, name, w.Text)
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
