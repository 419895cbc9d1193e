package machine

import (
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/wire"
)

// Forecast is what a plan would do to one hive.
type Forecast struct {
	Changes map[string]wire.AgentChange // the agents that would change
	Skip    Reason                      // why the hive would be left alone
	Why     string                      // Skip in words
}

// NeedsForecast reports whether the plan's effect depends on a hive's present declaration, or may
// need a feature that hives lack.
func (p *Plan) NeedsForecast() bool {
	for _, a := range p.Agents {
		if a.Patch != "" || a.State == "" || fixedAddress(a.Config) != "" || len(agentconfig.Missing(a.Config, "", nil)) > 0 {
			return true
		}
	}
	return false
}

// Forecast predicts the plan's effect on a hive from its stored declaration and its report. It sets
// the hive's Want and Needs, and leaves the hive alone if its result cannot be computed.
func (p *Plan) Forecast(h *Hive, declaration []byte, r *Stored[Reported], now time.Time) Forecast {
	agents, replaces, err := decodeDeclaration(declaration)
	if err != nil {
		h.Left = Unreadable
		return Forecast{Skip: h.Left, Why: h.whyLeft()}
	}
	lens, f := p.Lens(), Forecast{Changes: map[string]wire.AgentChange{}}
	before := lens.See(&Stored[Declared]{Value: packDeclared(agents, replaces), Revision: h.At}, r, now)
	var needs []string
	for name, want := range p.Agents {
		from, declared := agents[name]
		to, left := applied(from, *want)
		if left != "" {
			h.Left = left
		}
		if agents[name] = to; sameValue(from, to) {
			continue
		}
		change := wire.AgentChange{To: &to}
		if declared {
			change.From = &from
		}
		f.Changes[name] = change
		needs = append(needs, neededFeatures(from, to, before.Condition == InSync)...)
	}
	h.Needs = strings.Join(slices.Compact(slices.Sorted(slices.Values(needs))), ",")
	if lens.patches() {
		h.Want = lens.fingerprint(packDeclared(agents, replaces))
	}
	skipped := *h
	switch {
	case h.Left != "":
	case before.Barred != "":
		skipped.Left = before.Barred
	case !before.supports(h.Needs):
		skipped.Left = Unsupported
	}
	f.Skip, f.Why = skipped.Left, skipped.whyLeft()
	return f
}

// applied returns an agent as declare would store it after a change.
func applied(a, change wire.Agent) (wire.Agent, Reason) {
	if change.State != "" {
		a.State = change.State
	}
	var err error
	switch {
	case change.Config != "":
		a.Config = change.Config
	case change.Patch != "":
		a.Config, err = agentconfig.Patch(a.Config, change.Patch)
	}
	switch {
	case err != nil:
		return a, Unreadable
	case len(a.Config) > wire.ConfigMax:
		return a, Full
	}
	return a, ""
}

// neededFeatures returns the features that a hive must report before it gets a new config. Those of a
// config that it runs in sync are known to work.
func neededFeatures(from, to wire.Agent, inSync bool) []string {
	if to.State == wire.Destroyed || agentconfig.Equal(from.Config, to.Config) {
		return nil
	}
	var running wire.Config
	if inSync && from.State == wire.Up {
		running = from.Config
	}
	return agentconfig.Missing(to.Config, running, nil)
}

// Readdresses reports whether the change replaces an agent's service.address by one that names a
// host, and returns the address that it replaces.
func (p *Plan) Readdresses(agent string, f Forecast) (old string, ok bool) {
	want := p.Agents[agent]
	address := fixedAddress(want.Config) + fixedAddress(want.Patch)
	change, changes := f.Changes[agent]
	switch {
	case address == "" || f.Skip != "":
		return "", false
	case !changes:
		return address, true
	case change.From == nil:
		return "", false
	}
	old = serviceAddress(change.From.Config)
	return old, old != ""
}

// fixedAddress returns a config's service.address if that is the same on every hive.
func fixedAddress(c wire.Config) string {
	if address := serviceAddress(c); !strings.HasPrefix(address, ":") {
		return address
	}
	return ""
}

func serviceAddress(c wire.Config) string {
	var config struct {
		Service struct {
			Address string `json:"address"`
		} `json:"service"`
	}
	_ = json.Unmarshal([]byte(c), &config, jsontext.AllowDuplicateNames(true)) // any other shape has no address
	return config.Service.Address
}
