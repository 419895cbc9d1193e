package machine

import (
	"maps"
	"slices"
	"strings"
	"time"
	"unique"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/internal/fleet"
	"muster/internal/fleet/packed"
	"muster/wire"
)

// This file converts a hive's declaration and report to the compact form in which a replica caches
// them while it drives rollouts.

// Stored is the latest value of a key in a key-value bucket, with its metadata.
type Stored[T any] struct {
	Value      T
	Unreadable bool      // the value could not be decoded
	Revision   uint64    // 0 if the key is absent
	Time       time.Time // when the NATS server stored the value
}

// Declared is the cached form of a declaration. It holds hashes in place of the agents' configs. An
// agent that cannot be decoded has an empty state.
type Declared struct{ agents packed.Declaration }

// DecodeDeclared decodes a stored declaration. An agent that cannot be decoded causes no error, so
// that the other agents remain usable.
func DecodeDeclared(value []byte) (Declared, error) {
	d, err := fleet.DecodeDeclaration(value)
	return packDeclared(agentsOf(d), d), err
}

// DecodeAgents is like [DecodeDeclared], but returns the agents with their full configs.
func DecodeAgents(value []byte) (map[string]wire.Agent, error) {
	d, err := fleet.DecodeDeclaration(value)
	if err != nil {
		return nil, err
	}
	return agentsOf(d), nil
}

// agentsOf returns the agents by name. An unreadable one is the zero value.
func agentsOf(d fleet.Declaration) map[string]wire.Agent {
	agents := make(map[string]wire.Agent, len(d.Agents))
	for _, a := range d.Agents {
		agent := wire.Agent{State: a.State, Config: a.Config()}
		if isUnreadable(&agent) {
			agent = wire.Agent{}
		}
		agents[a.Name] = agent
	}
	return agents
}

// isUnreadable is false for an absent agent. It is true for a config with a duplicate field, which no
// request could restore.
func isUnreadable(a *wire.Agent) bool {
	return a != nil && (!a.State.Valid() || a.Config != "" && !jsontext.Value(a.Config).IsValid())
}

// packDeclared builds the cached form of agents, which are those of d, possibly with changes.
// It keeps the hash of a config's exact bytes, for comparison
// with the hash in the hive's report. If the config is not in canonical form (which has sorted
// keys), it also keeps the hash of that form.
func packDeclared(agents map[string]wire.Agent, d fleet.Declaration) Declared {
	var b []byte
	for _, name := range slices.Sorted(maps.Keys(agents)) {
		a, entry := agents[name], packed.Declared{Name: truncate(name)}
		entry.State, entry.ConfigHash = a.State, a.Config.Hash()
		if stored := d.Agent(name); stored != nil {
			entry.Replaces = stored.Replaces
		}
		if canonical := agentconfig.Canonical(a.Config); entry.ConfigHash != "" && canonical != a.Config {
			entry.CanonicalHash = canonical.Hash()
		}
		b = entry.Append(b)
	}
	return Declared{packed.Declaration(b)}
}

// Reported is the cached form of a report.
type Reported struct {
	appliedRevision uint64 // revision of the declaration that the hive was applying
	agents          packed.Report
	problem         string // hive-wide error; "" for none
	features        string // features that the hive supports, separated by commas
}

// DecodeReported decodes a stored report.
func DecodeReported(value []byte) (Reported, error) {
	r, err := fleet.DecodeReport(value)
	if err != nil {
		return Reported{}, err
	}
	var b []byte
	for _, name := range slices.Sorted(maps.Keys(r.Agents)) {
		a := r.Agents[name]
		entry := packed.Reported{Name: truncate(name), StateAge: -1} // -1 is unknown
		entry.State, entry.ConfigHash, entry.Error = truncate(a.State), truncate(a.ConfigHash), truncate(a.Error)
		if a.Observed != nil && !r.ReportedAt.IsZero() { // keep only durations, because the hive's clock may be wrong
			if a.Since != nil {
				entry.StateAge = int64(millis(r.ReportedAt.Sub(*a.Since))) // time in its current state
			}
			if a.ObservedAt != nil && a.State == wire.Up {
				entry.CheckAge = int64(millis(r.ReportedAt.Sub(*a.ObservedAt))) // time since its last passed health check
			}
		}
		b = entry.Append(b)
	}
	features := unique.Make(strings.Join(r.Features, ",")).Value() // interned: nearly all hives have the same list
	return Reported{r.WantedRevision, packed.Report(b), strings.Clone(truncate(r.Problem)), features}, nil
}

// truncate cuts s to maxErrorLen, the longest error that a rollout's status shows, to bound the
// cache's memory use. Valid names, states and hashes are shorter, and so are never cut.
func truncate[S ~string](s S) S { return s[:min(len(s), maxErrorLen)] }
