package machine

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unique"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/internal/packed"
	"muster/wire"
)

// This file converts the two stored records of a hive (a managed host) to the compact form in which
// a Muster server process caches them while it runs rollouts (gradual changes to many hives). The
// declaration is the desired state of the hive's agents (workloads), and the report is their
// observed state.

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
	agents, replaces, err := decodeDeclaration(value)
	return packDeclared(agents, replaces), err
}

// DecodeAgents is like [DecodeDeclared], but returns the agents with their full configs.
func DecodeAgents(value []byte) (map[string]wire.Agent, error) {
	agents, _, err := decodeDeclaration(value)
	return agents, err
}

// decodeDeclaration returns a declaration's agents and their "replaces" fields. That field holds a
// revision of the declaration, and is set on an agent that was created in place of a destroyed
// agent of the same name; see [wire.Replaces].
func decodeDeclaration(value []byte) (agents map[string]wire.Agent, replaces map[string]uint64, err error) {
	var record *struct {
		Agents map[string]jsontext.Value `json:"agents"`
	}
	lenient := jsontext.AllowDuplicateNames(true)
	if err := json.Unmarshal(value, &record, lenient); err != nil || record == nil {
		return nil, nil, cmp.Or(err, errors.New("not a JSON object"))
	}
	agents, replaces = make(map[string]wire.Agent, len(record.Agents)), map[string]uint64{}
	for name, raw := range record.Agents {
		var a struct {
			State    wire.State     `json:"state"`
			Config   wire.Config    `json:"config"`
			Replaces jsontext.Value `json:"replaces"`
		}
		if json.Unmarshal(raw, &a, lenient) != nil || !a.State.Valid() {
			a.State, a.Config = "", ""
		}
		agents[name] = wire.Agent{State: a.State, Config: a.Config}
		if a.Replaces != nil {
			replaces[name], _ = strconv.ParseUint(string(a.Replaces), 10, 64) // an invalid value is ignored
		}
	}
	return agents, replaces, nil
}

// packDeclared builds the cached form. It keeps the hash of a config's exact bytes, for comparison
// with the hash in the hive's report. If the config is not in canonical form (which has sorted
// keys), it also keeps the hash of that form.
func packDeclared(agents map[string]wire.Agent, replaces map[string]uint64) Declared {
	var b []byte
	for _, name := range slices.Sorted(maps.Keys(agents)) {
		a, entry := agents[name], packed.Declared{Name: truncate(name)}
		entry.State, entry.ConfigHash, entry.Replaces = a.State, a.Config.Hash(), replaces[name]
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
	var r wire.Report
	if err := json.Unmarshal(value, &r); err != nil {
		return Reported{appliedRevision: r.WantedRevision}, err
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
