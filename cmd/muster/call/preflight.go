package call

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/screen"
	"muster/internal/agentconfig"
	"muster/wire"
)

// warning is a probable mistake in a config. It is no error, because a hook may accept any config.
type warning struct {
	field   string // dotted path within the config; "" for all of it
	text    string
	refused bool // the runner would not start the config
}

// lint returns the warning about a config that replaces another, or nil.
func lint(config, previous wire.Config) *warning {
	const refusal = "; `muster hive --run` would refuse this config"
	spec, err := agentconfig.Parse(config)
	if e, ok := errors.AsType[*agentconfig.Error](err); ok {
		return &warning{e.Field, e.Error() + refusal, true}
	}
	if text := spec.Warning(); text != "" {
		named := slices.IndexFunc(spec.Unknown, func(name string) bool { return strings.Contains(text, fmt.Sprintf("field %.64q", name)) })
		return &warning{field: spec.Unknown[max(named, 0)], text: text}
	}
	if before, _ := agentconfig.Parse(previous); before.Command != nil && spec.Command == nil && len(spec.Unknown) > 0 {
		return &warning{text: `config has no "command", but replaces one that has` + refusal, refused: true}
	}
	return nil
}

// preflight sets the plan's warnings, and blocks the plan if its hive is too old for it. It requests
// the hive's status only if the result depends on it.
func (p *plan) preflight(ctx context.Context, to *caller, now, then map[string]wire.Agent) {
	p.warnings, p.blocked = map[string]*warning{}, nil
	recheck := false
	for name := range p.body.Agents {
		_, changes := p.Agents[name]
		if w := lint(then[name].Config, now[name].Config); w != nil && then[name].State != wire.Destroyed && (changes || w.refused) {
			p.warnings[name], recheck = w, recheck || !changes
		}
	}
	needsFeatures := unsupported(p.Agents, now, wire.HiveStatus{}) != nil
	if !needsFeatures && !recheck {
		return
	}
	status, reports, err := hiveStatus(ctx, to, p.Hive)
	if err != nil && needsFeatures {
		p.blocked = fmt.Errorf("check which config features it supports: %w", err)
	} else if reports {
		p.blocked = unsupported(p.Agents, now, status)
	}
	maps.DeleteFunc(p.warnings, func(name string, _ *warning) bool {
		_, changes := p.Agents[name]
		return !changes && status.Agents[name].InSync // the hive has accepted this config
	})
}

// hiveStatus returns a hive's status, and whether the hive has ever reported.
func hiveStatus(ctx context.Context, to *caller, hive string) (status wire.HiveStatus, reports bool, err error) {
	err = to.ask(ctx, wire.Subject(wire.Declare, "status", hive), nil, &status)
	if !is(err, wire.HiveNotDeclared) {
		return status, status.AgeMS != nil, err
	}
	features, reports := to.bodyOf(err).Details["features"].([]any)
	for _, f := range features {
		status.Features = append(status.Features, fmt.Sprint(f))
	}
	return status, reports, nil
}

// unsupported returns an error if a changed config needs a feature that the hive lacks.
func unsupported(changes map[string]wire.AgentChange, now map[string]wire.Agent, status wire.HiveStatus) error {
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		next := changes[name].To
		if next.State == wire.Destroyed || next.Config == now[name].Config {
			continue
		}
		var running wire.Config
		if a := status.Agents[name]; a.InSync && a.Wanted == wire.Up {
			running = now[name].Config
		}
		if missing := agentconfig.Missing(next.Config, running, status.Features); len(missing) > 0 {
			e := wire.Invalid("agents."+name+".config", "upgrade this hive: agent %s uses %s, which it does not support", name, agentconfig.Describe(missing))
			return cli.Exit(cli.Refused, e.With("missing", missing))
		}
	}
	return nil
}

// printWarnings prints each warning with its file and line, once even if many hives share an anchor.
func printWarnings(out io.Writer, fleet manifest.Fleet, plans []*plan) {
	const most = 20
	seen := map[string]bool{}
	for _, p := range plans {
		for _, name := range slices.Sorted(maps.Keys(p.warnings)) {
			w, holder := p.warnings[name], ".config."
			if p.body.Agents[name].Patch != "" {
				holder = ".patch."
			}
			place := fleet[p.Hive].Place(map[string]any{"field": "agents." + name + holder + w.field})
			line := fmt.Sprintf("%s: agent %s: %s", place, name, w.text)
			if !seen[line] && len(seen) < most {
				fmt.Fprintln(out, "muster: warning:", screen.Safe(line))
			}
			seen[line] = true
		}
	}
	if len(seen) > most {
		fmt.Fprintf(out, "muster: and %d more warnings\n", len(seen)-most)
	}
}

// warnOfConfigs prints warnings about the configs in the request of any op.
func warnOfConfigs(out io.Writer, body members) {
	if w := lint(wire.Config(body["config"]), ""); w != nil {
		fmt.Fprintln(out, "muster: warning:", screen.Safe(w.text))
	}
	var agents map[string]wire.Agent
	_ = json.Unmarshal(body["agents"], &agents) // most ops have none
	for _, name := range slices.Sorted(maps.Keys(agents)) {
		if w := lint(agents[name].Config, ""); w != nil {
			fmt.Fprintln(out, "muster: warning: agent", screen.Safe(name+": "+w.text))
		}
	}
}
