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

// Stored is what a key holds. Revision 0 is nothing.
type Stored[T any] struct {
	Value      T
	Unreadable bool
	Revision   uint64
	Time       time.Time // when it arrived
}

// Declared is a hive's declaration with hashes for configs. An agent that cannot be read has no state.
type Declared struct{ agents packed.Declaration }

// DecodeDeclared reads a declaration. One agent that cannot be read does not hide the others.
func DecodeDeclared(value []byte) (Declared, error) {
	agents, replaces, err := decodeDeclaration(value)
	return packDeclared(agents, replaces), err
}

// DecodeAgents is [DecodeDeclared] with whole configs.
func DecodeAgents(value []byte) (map[string]wire.Agent, error) {
	agents, _, err := decodeDeclaration(value)
	return agents, err
}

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

// Reported is what a rollout needs of a hive's report.
type Reported struct {
	follows  uint64
	agents   packed.Report
	problem  string
	features string // separated by commas
}

// DecodeReported reads a report.
func DecodeReported(value []byte) (Reported, error) {
	var r wire.Report
	if err := json.Unmarshal(value, &r); err != nil {
		return Reported{follows: r.WantedRevision}, err
	}
	var b []byte
	for _, name := range slices.Sorted(maps.Keys(r.Agents)) {
		a, entry := r.Agents[name], packed.Reported{Name: truncate(name), StateAge: int64(Untold)}
		entry.State, entry.ConfigHash, entry.Error = truncate(a.State), truncate(a.ConfigHash), truncate(a.Error)
		if a.Observed != nil && !r.ReportedAt.IsZero() { // only differences count: the hive's clock may be wrong
			if a.Since != nil {
				entry.StateAge = int64(millis(r.ReportedAt.Sub(*a.Since)))
			}
			if a.ObservedAt != nil && a.State == wire.Up {
				entry.CheckAge = int64(millis(r.ReportedAt.Sub(*a.ObservedAt)))
			}
		}
		b = entry.Append(b)
	}
	features := unique.Make(strings.Join(r.Features, ",")).Value() // nearly all hives share one list
	return Reported{r.WantedRevision, packed.Report(b), strings.Clone(truncate(r.Problem)), features}, nil
}

// truncate cuts s to the length that a status shows. No valid name, state or hash is that long.
func truncate[S ~string](s S) S { return s[:min(len(s), maxTrouble)] }
