package declare

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/fleet"
	"muster/internal/rawjson"
	"muster/runtime/store"
	"muster/wire"
)

// document is the decoded declaration of a hive. The stored form is
// {"agents":{"atlas":{"state":"up"}}}. Unknown fields are preserved byte for byte, including the
// spelling of numbers, so edits splice the raw JSON instead of re-encoding it.
//
// After decoding or encoding, a document is shared between goroutines and must not be modified. Use
// codec.Clone to get a modifiable copy.
type document struct {
	agents        []agent      // sorted by name
	unknownFields fleet.Fields // top-level fields other than "agents"
	size          int          // upper bound on the size of the encoded document, in bytes
	headroom      int          // bytes by which the document grows if every agent gets the longest state name
	configBytes   int          // total size of the configs, except those of destroyed agents; subject to a quota
	agentsJSON    []byte       // encoded "agents" object; nil if modified and not encoded yet
	replyJSON     []byte       // the "agents" object for API replies, built from each agent's replyJSON
}

// agent is one entry of a document. raw is authoritative, and the other fields are derived from it.
type agent struct {
	name         string
	state        wire.State // "" if the stored state is missing or invalid
	unknownState wire.State // the stored state, if it is a string but not a valid state
	raw          []byte     // the agent's JSON value as stored
	replyJSON    []byte     // raw without the "replaces" field, which replies do not show
	config       []byte     // the "config" field; nil if absent, empty, duplicated or not an object

	// raw[stateStart:stateEnd] is the quoted state. Both are 0 if raw is one of plainEncodings or
	// the state is invalid.
	stateStart, stateEnd int

	// replaces is nonzero if the agent was created in place of a destroyed agent of the same name.
	// It is the last KV revision of the declaration that held the old agent. The hive must destroy
	// the old agent before it starts this one.
	replaces uint64
	// droppedReplaces is a "replaces" value that was removed from raw, or 0. A value is removed if
	// it is not lower than the declaration's own revision, which shows that it was copied from
	// another bucket; see [agent.withoutForeignReplaces].
	droppedReplaces uint64
}

// configField is the name of the JSON field that holds an agent's config.
const configField = "config"

// codec defines how package store creates, decodes, encodes and copies documents.
var codec = store.Codec[*document]{
	New: func() *document {
		return &document{size: len(`{"agents":{}}`), agentsJSON: []byte(`{}`), replyJSON: []byte(`{}`)}
	},
	Decode: decodeDocument,
	Encode: (*document).encode,
	Clone: func(d *document) *document {
		c := *d
		c.agents = append(make([]agent, 0, len(d.agents)+1), d.agents...)
		return &c
	},
}

// plainEncodings holds, for each state, the JSON of an agent that has no other fields. All such
// agents share these slices.
var plainEncodings = func() map[wire.State][]byte {
	m := map[wire.State][]byte{}
	for _, s := range wire.States() {
		m[s] = []byte(`{"state":"` + string(s) + `"}`)
	}
	return m
}()

// agentSize returns how many bytes an agent adds to an encoded document, including its comma.
func agentSize(name string, valueLen int) int { return len(name) + len(`"":,`) + valueLen }

// find returns the index of the named agent, or the index at which to insert it, and whether it
// exists.
func (d *document) find(name string) (int, bool) {
	return slices.BinarySearchFunc(d.agents, name, byName)
}

// agent returns the named agent, or nil if there is none.
func (d *document) agent(name string) *agent {
	if at, found := d.find(name); found {
		return &d.agents[at]
	}
	return nil
}

// withState returns a copy of a with state s. All other JSON fields are preserved, unless a's
// stored state is invalid: then the copy has only the state.
func (a agent) withState(s wire.State) agent {
	if a.stateEnd == 0 {
		a.state, a.raw, a.replyJSON = s, plainEncodings[s], plainEncodings[s]
		return a
	}
	raw := slices.Concat(a.raw[:a.stateStart], []byte(`"`+string(s)+`"`), a.raw[a.stateEnd:])
	if a.replaces != 0 || a.config != nil {
		return decodeAgent(a.name, raw) // parse again, because config and replyJSON derive from raw
	}
	a.state, a.raw, a.replyJSON, a.stateEnd = s, raw, raw, a.stateStart+len(s)+len(`""`)
	return a
}

// withConfig returns a copy of a with the given config. The config {} removes the field.
func (a agent) withConfig(config []byte) agent {
	raw := withoutField(a.raw, configField)
	if string(config) == string(wire.NoConfig) {
		return decodeAgent(a.name, raw)
	}
	if a.stateEnd != 0 {
		a = decodeAgent(a.name, raw) // removing the field may have moved the state
	}
	at := a.insertOffset(raw)
	return decodeAgent(a.name, slices.Concat(raw[:at], []byte(`,"`+configField+`":`), config, raw[at:]))
}

// insertOffset returns the offset in raw at which to insert a new field: directly after the state,
// or before the closing brace if the state's position is not recorded.
func (a agent) insertOffset(raw []byte) int {
	if a.stateEnd == 0 {
		return len(raw) - 1
	}
	return a.stateEnd
}

// withReplaces returns a copy of a whose "replaces" field is set to revision.
func (a agent) withReplaces(revision uint64) agent {
	number := strconv.AppendUint(nil, revision, 10)
	start := a.insertOffset(a.raw)
	end := start
	insert := slices.Concat([]byte(`,"`+wire.Replaces+`":`), number)
	_ = rawjson.EachMember(a.raw, func(name string, _, value jsontext.Value) error { // cannot fail: raw was parsed before
		if name == wire.Replaces {
			end = rawjson.Offset(a.raw, value) + len(value)
			start, insert = end-len(value), number
		}
		return nil
	})
	return decodeAgent(a.name, slices.Concat(a.raw[:start], insert, a.raw[end:]))
}

// encode returns the stored form of the document. If the document was modified, encode also
// recomputes agentsJSON and replyJSON.
func (d *document) encode() []byte {
	b := make([]byte, 0, d.size+len(`{"agents":{}}`))
	b = append(b, `{"agents":`...)
	start := len(b)
	if d.agentsJSON != nil {
		b = append(b, d.agentsJSON...)
	} else {
		b = d.appendAgents(b, func(a *agent) []byte { return a.raw })
		d.agentsJSON = b[start:len(b):len(b)]
		d.encodeReplyJSON()
	}
	for _, m := range d.unknownFields {
		b = append(b, ',')
		b = append(b, m.RawName...)
		b = append(b, ':')
		b = append(b, m.Raw...)
	}
	return append(b, '}')
}

// encodeReplyJSON computes d.replyJSON, which shares d.agentsJSON unless an agent has a "replaces"
// field.
func (d *document) encodeReplyJSON() {
	d.replyJSON = d.agentsJSON
	if slices.ContainsFunc(d.agents, func(a agent) bool { return len(a.replyJSON) != len(a.raw) }) {
		d.replyJSON = d.appendAgents(make([]byte, 0, len(d.agentsJSON)), func(a *agent) []byte { return a.replyJSON })
	}
}

// appendAgents appends a JSON object that maps each agent's name to value(agent).
func (d *document) appendAgents(b []byte, value func(*agent) []byte) []byte {
	b = append(b, '{')
	for i := range d.agents {
		if i > 0 {
			b = append(b, ',')
		}
		b = appendName(b, d.agents[i].name)
		b = append(b, ':')
		b = append(b, value(&d.agents[i])...)
	}
	return append(b, '}')
}

// appendName appends name as a JSON string. Valid names need no escaping, but a name that an
// operator wrote directly to the bucket may.
func appendName(b []byte, name string) []byte {
	if wire.ValidName(name) {
		b = append(b, '"')
		b = append(b, name...)
		return append(b, '"')
	}
	b, err := jsontext.AppendQuote(b, name)
	if err != nil {
		panic(fmt.Sprintf("cannot quote a previously decoded agent name: %v", err))
	}
	return b
}

// decodeDocument decodes a stored declaration, and computes the sizes that limit its growth.
func decodeDocument(value []byte) (*document, error) {
	decoded, err := fleet.DecodeDeclaration(bytes.Clone(value))
	if err != nil {
		return nil, err
	}
	d := &document{agents: make([]agent, len(decoded.Agents)), unknownFields: decoded.Rest, size: len(`{"agents":{}}`), agentsJSON: decoded.RawAgents}
	if d.agentsJSON == nil {
		d.agentsJSON = []byte(`{}`)
	}
	for _, f := range d.unknownFields {
		// A restore must not make a full declaration unchangeable. Its mark is not in replies, so
		// it fits in replyOverhead.
		if size := len(f.RawName) + len(f.Raw) + len(`:,`); !isRestoredField(f) || size > replyOverhead {
			d.size += size
		}
	}
	for i := range d.agents {
		a := editable(decoded.Agents[i])
		d.agents[i] = a
		d.size += len(appendName(nil, a.name)) + len(a.raw) + len(`:,`)
		d.configBytes += a.quotaUsage()
		if a.state.Valid() {
			d.headroom += stateHeadroom(a.state)
		}
	}
	d.encodeReplyJSON()
	return d, nil
}

// decodeAgent decodes an agent's JSON value, which the caller must not modify afterwards.
func decodeAgent(name string, raw []byte) agent { return editable(fleet.DecodeAgent(name, raw)) }

// editable converts a decoded agent to the form that a document edits.
func editable(decoded fleet.Agent) agent {
	if plain := plainEncodings[decoded.State]; plain != nil && bytes.Equal(decoded.Raw, plain) {
		return agent{name: decoded.Name, state: decoded.State, raw: plain, replyJSON: plain}
	}
	a := agent{
		name: decoded.Name, state: decoded.State, unknownState: decoded.UnknownState, config: decoded.RawConfig, replaces: decoded.Replaces,
		raw: decoded.Raw, replyJSON: decoded.Raw, stateStart: decoded.StateStart, stateEnd: decoded.StateEnd,
	}
	if decoded.HasReplaces {
		a.replyJSON = withoutField(a.raw, wire.Replaces)
	}
	return a
}

// withoutField returns a copy of a JSON object without any field of the given name.
func withoutField(object []byte, name string) []byte {
	b := []byte{'{'}
	// The error is ignored because object was parsed before.
	_ = rawjson.EachMember(object, func(field string, quoted, value jsontext.Value) error {
		if field != name {
			if len(b) > 1 {
				b = append(b, ',')
			}
			b = slices.Concat(b, quoted, []byte{':'}, value)
		}
		return nil
	})
	return append(b, '}')
}
