package fleet

import (
	"bytes"
	"errors"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/rawjson"
	"muster/wire"
)

// Declaration is a hive's record in [wire.BucketWanted], such as {"agents":{"web":{"state":"up"}}}. Its
// byte slices point into the decoded value, so that a writer can preserve what it does not change.
type Declaration struct {
	Agents    []Agent // sorted by name
	RawAgents []byte  // the field "agents"; nil if there is none
	Rest      Fields  // the other fields
}

// Agent is one entry of a declaration.
type Agent struct {
	Name string
	// State is "" if the entry is unreadable: it is not an object with exactly one valid state. That
	// does not affect the other agents.
	State        wire.State
	UnknownState wire.State // the stored state, if it is a string but not a valid state
	RawConfig    []byte     // nil if the config is absent, empty, duplicated or not an object
	BadConfig    bool       // the config is duplicated, or is neither an object nor null
	Replaces     uint64     // see [wire.Replaces]; 0 if it is absent or not a revision
	HasReplaces  bool       // the entry has that field, whatever its value

	Raw                  []byte // the whole entry
	StateStart, StateEnd int    // Raw[StateStart:StateEnd] is the quoted state; both are 0 if State is ""
}

// Config returns a copy of the agent's config, or "" if it has none.
func (a *Agent) Config() wire.Config { return wire.Config(a.RawConfig) }

// Agent returns the named agent, or nil if it is not declared.
func (d Declaration) Agent(name string) *Agent {
	if i, found := slices.BinarySearchFunc(d.Agents, name, func(a Agent, name string) int { return strings.Compare(a.Name, name) }); found {
		return &d.Agents[i]
	}
	return nil
}

// DecodeDeclaration fails if the value or its field "agents" is not a JSON object, or if a duplicate
// name makes the set of agents ambiguous. An unreadable agent is no error; see [Agent.State].
func DecodeDeclaration(value []byte) (Declaration, error) {
	var d Declaration
	err := rawjson.EachMember(value, func(name string, quoted, raw jsontext.Value) error {
		if name != "agents" {
			d.Rest = append(d.Rest, Field{name, slices.Clip(quoted), slices.Clip(raw)})
			return nil
		}
		if d.RawAgents != nil {
			return errors.New("duplicate agents field")
		}
		// The count is only an estimate, which saves growing the slice.
		d.RawAgents, d.Agents = slices.Clip(raw), make([]Agent, 0, bytes.Count(raw, []byte(`"state"`)))
		return rawjson.EachMember(raw, func(name string, _, raw jsontext.Value) error {
			d.Agents = append(d.Agents, DecodeAgent(name, raw))
			return nil
		})
	})
	if err != nil {
		return Declaration{}, err
	}
	slices.SortFunc(d.Agents, func(a, b Agent) int { return strings.Compare(a.Name, b.Name) })
	for i := 1; i < len(d.Agents); i++ {
		if d.Agents[i].Name == d.Agents[i-1].Name {
			return Declaration{}, errors.New("duplicate agent name")
		}
	}
	return d, nil
}

// DecodeAgent decodes one entry of a declaration.
func DecodeAgent(name string, raw []byte) Agent {
	const plainStart, plainEnd = `{"state":"`, `"}`
	a := Agent{Name: name, Raw: slices.Clip(raw)}
	for _, s := range wire.States() { // many entries have nothing but a state
		if len(raw) == len(plainStart)+len(s)+len(plainEnd) && string(raw) == plainStart+string(s)+plainEnd {
			a.State, a.StateStart, a.StateEnd = s, len(plainStart)-1, len(raw)-1
			return a
		}
	}
	states, configs := 0, 0
	err := rawjson.EachMember(raw, func(field string, _, value jsontext.Value) error {
		switch field {
		case wire.Replaces:
			var revision uint64
			if json.Unmarshal(value, &revision) != nil {
				revision = 0
			}
			a.Replaces, a.HasReplaces = revision, true
		case "config":
			if configs++; value.Kind() == '{' && string(value) != string(wire.NoConfig) {
				a.RawConfig = slices.Clip(value)
			}
			a.BadConfig = configs > 1 || value.Kind() != '{' && value.Kind() != 'n'
		case "state":
			states++
			a.StateStart = rawjson.Offset(raw, value)
			a.StateEnd = a.StateStart + len(value)
			if s, err := jsontext.AppendUnquote(nil, value); err == nil && value.Kind() == '"' {
				a.State = wire.State(s)
			}
		}
		return nil
	})
	if err != nil || states != 1 {
		a.State = ""
	}
	if configs > 1 {
		a.RawConfig = nil
	}
	if !a.State.Valid() {
		a.UnknownState, a.State, a.StateStart, a.StateEnd = a.State, "", 0, 0
	}
	return a
}

// Field is an undecoded field of a JSON object.
type Field struct {
	Name         string
	RawName, Raw []byte // as stored; RawName includes the quotes
}

// Fields lists fields in their stored order.
type Fields []Field

// Get returns the value of the first field with the given name, or nil.
func (fields Fields) Get(name string) []byte {
	if i := slices.IndexFunc(fields, func(f Field) bool { return f.Name == name }); i >= 0 {
		return fields[i].Raw
	}
	return nil
}

// RestoredField is the field of a declaration that holds a [wire.Restored].
const RestoredField = "restored"

// Restored returns a declaration's restore mark, or the zero value if it has no readable one.
func (fields Fields) Restored() wire.Restored {
	if raw := fields.Get(RestoredField); raw != nil {
		if mark, err := decodeObject[wire.Restored](raw); err == nil {
			return *mark
		}
	}
	return wire.Restored{}
}
