package machine

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/internal/fleet"
	"muster/wire"
)

// Forecast is the predicted effect of a rollout's plan on one hive. It is computed before the
// rollout starts, for dry runs and to detect mistakes in the plan.
type Forecast struct {
	Changes map[string]wire.AgentChange // the agents that would change
	Skip    Reason                      // why the hive would be skipped; "" if it would not be
	Why     string                      // Skip as a message for operators
}

// NeedsForecast reports whether the plan must be forecast even without a dry run. That is the case
// if, for any agent, the plan has a patch or no state (so the result depends on the hive's
// declaration), sets a service address that includes a host, or sets a config that needs a feature
// that older hives lack.
func (p *Plan) NeedsForecast() bool {
	for _, a := range p.Agents {
		// With no supported features given, Missing returns every feature that the config needs.
		if a.Patch != "" || a.State == "" || fixedAddress(a.Config) != "" || len(agentconfig.Missing(a.Config, "", nil)) > 0 {
			return true
		}
	}
	return false
}

// Forecast predicts the plan's effect on a hive from its encoded declaration and its last report r.
// It also fills in the hive's stored progress h:
//
//   - h.Want, the hash of the configs that the plan's patches should produce;
//   - h.Needs, the features that the hive must support for the new configs;
//   - h.Left, the reason to skip the hive, if the new configs cannot be computed or are too large.
//
// Other reasons to skip the hive appear only in the result, because the running rollout evaluates
// them again.
func (p *Plan) Forecast(h *Hive, declaration []byte, r *Stored[Reported], now time.Time) Forecast {
	d, err := fleet.DecodeDeclaration(declaration)
	if err != nil {
		h.Left = Unreadable
		return Forecast{Skip: h.Left, Why: h.skipMessage()}
	}
	agents := agentsOf(d)
	// The observer compares a declaration with a report, for the plan's agents only. before is the
	// result for the current declaration, whose revision is h.At.
	observer, f := p.Observer(), Forecast{Changes: map[string]wire.AgentChange{}}
	before := observer.Compare(&Stored[Declared]{Value: packDeclared(agents, d), Revision: h.At}, r, now)
	var needs []string
	for name, want := range p.Agents {
		from, declared := agents[name]
		to, skipReason := applyChange(from, *want)
		if agentconfig.AppMustSkip(from, *want) && from.State != wire.Destroyed {
			skipReason = Touched
		}
		if skipReason != "" {
			h.Left = skipReason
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
	if observer.hasPatch() {
		h.Want = observer.fingerprint(packDeclared(agents, d))
	}
	skipped := *h
	switch {
	case h.Left != "":
	case before.Barred != "":
		skipped.Left = before.Barred
	case !before.supports(h.Needs):
		skipped.Left = Unsupported
	}
	f.Skip, f.Why = skipped.Left, skipped.skipMessage()
	return f
}

// applyChange returns agent a as the declare function would store it after the change. If the
// change cannot be applied, it also returns the reason to skip the hive.
func applyChange(a, change wire.Agent) (wire.Agent, Reason) {
	a.State = cmp.Or(change.State, a.State)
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

// neededFeatures returns the features that a hive must list in its report before an agent can be
// changed from the value from to the value to. inSync means that the hive runs the plan's agents as
// currently declared. If it does and the agent is up, the features of the agent's current config
// are known to work and are left out.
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

// Readdresses reports whether the plan sets the agent's service.address to one that includes a
// host. If so, old is the agent's address before the rollout, on the hive that f describes. ok is
// also false if that hive is skipped or the agent has no address there yet. The caller uses this to
// reject a plan that would give the same address to hives whose addresses differ now.
func (p *Plan) Readdresses(agent string, f Forecast) (old string, ok bool) {
	want := p.Agents[agent]
	address := fixedAddress(want.Config) + fixedAddress(want.Patch)
	change, isChanged := f.Changes[agent]
	switch {
	case address == "" || f.Skip != "":
		return "", false
	case !isChanged:
		return address, true
	case change.From == nil:
		return "", false
	}
	old = serviceAddress(change.From.Config)
	return old, old != ""
}

// fixedAddress returns a config's service.address if it includes a host, and "" otherwise. An
// address of the form ":port" stands for each hive's own address.
func fixedAddress(c wire.Config) string {
	if address := serviceAddress(c); !strings.HasPrefix(address, ":") {
		return address
	}
	return ""
}

// serviceAddress returns a config's service.address, or "" if it has none.
func serviceAddress(c wire.Config) string {
	var config struct {
		Service struct {
			Address string `json:"address"`
		} `json:"service"`
	}
	// The error is ignored, because a config of any other shape has no address.
	_ = json.Unmarshal([]byte(c), &config, jsontext.AllowDuplicateNames(true))
	return config.Service.Address
}
