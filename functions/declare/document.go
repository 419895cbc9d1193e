package declare

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/runtime/store"
	"muster/wire"
)

// document is a hive's record: {"agents":{"atlas":{"state":"up"}}}. Members that we do not know are kept as they are
// written, numbers too. Once it is decoded or encoded it is shared and not changed any more.
type document struct {
	agents []agent  // by name
	rest   []member // members of the record that we do not know
	size   int      // of the encoded record, in bytes
	room   int      // how many bytes it can grow by without another agent
	config int      // the sum of [agent.quota]
	json   []byte   // the agents as an encoded object; nil while the document is being changed
	shown  []byte   // the same for replies
}

// agent is one agent as it is stored.
type agent struct {
	name     string
	state    wire.State // "" when it cannot be read
	unknown  wire.State // what stands there in its place, if that is a string
	raw      []byte     // its encoded value
	shown    []byte     // the same for replies
	from, to int        // where in raw the state is; 0, 0 for a plain one
	config   []byte     // nil for none
	replaces uint64     // the revision that it was created after, over a destroyed one; 0 for none
	foreign  uint64     // the replaces that [agent.withoutForeignReplaces] dropped; 0 for none
}

// configMember is the member of an agent that has its config.
const configMember = "config"

type member struct {
	name []byte // encoded
	raw  []byte
}

// codec stores documents.
var codec = store.Codec[*document]{
	New: func() *document {
		return &document{size: len(`{"agents":{}}`), json: []byte(`{}`), shown: []byte(`{}`)}
	},
	Decode: decode,
	Encode: (*document).encode,
	Clone: func(d *document) *document {
		c := *d
		c.agents = append(make([]agent, 0, len(d.agents)+1), d.agents...)
		return &c
	},
}

// The plain encodings of an agent are shared by all.
var plains = func() map[wire.State][]byte {
	m := map[wire.State][]byte{}
	for _, s := range wire.States() {
		m[s] = []byte(`{"state":"` + string(s) + `"}`)
	}
	return m
}()

func plain(s wire.State) []byte { return plains[s] }

// memberSize is what an agent takes in a record, in bytes, its comma included.
func memberSize(name string, value int) int { return len(name) + len(`"":,`) + value }

func (d *document) find(name string) (int, bool) {
	return slices.BinarySearchFunc(d.agents, name, byName)
}

// agent is the one of that name; nil for none.
func (d *document) agent(name string) *agent {
	if at, found := d.find(name); found {
		return &d.agents[at]
	}
	return nil
}

// with is the agent in another state, all else as it was.
func (a agent) with(s wire.State) agent {
	if a.to == 0 {
		a.state, a.raw, a.shown = s, plain(s), plain(s)
		return a
	}
	raw := slices.Concat(a.raw[:a.from], []byte(`"`+string(s)+`"`), a.raw[a.to:])
	if a.replaces != 0 || a.config != nil {
		return decodeAgent(a.name, raw)
	}
	a.state, a.raw, a.shown, a.to = s, raw, raw, a.from+len(s)+len(`""`)
	return a
}

// configured is the agent with that config in place of the one that it has.
func (a agent) configured(config []byte) agent {
	raw := withoutMember(a.raw, configMember)
	if string(config) == string(wire.NoConfig) {
		return decodeAgent(a.name, raw)
	}
	if a.to != 0 {
		a = decodeAgent(a.name, raw) // its state stands elsewhere now
	}
	at := a.behindState(raw)
	return decodeAgent(a.name, slices.Concat(raw[:at], []byte(`,"`+configMember+`":`), config, raw[at:]))
}

// behindState is where another member goes.
func (a agent) behindState(raw []byte) int {
	if a.to == 0 {
		return len(raw) - 1
	}
	return a.to
}

// after is the agent with a note of the revision that its creation over a destroyed one follows.
func (a agent) after(revision uint64) agent {
	number := strconv.AppendUint(nil, revision, 10)
	from := a.behindState(a.raw)
	to := from
	note := slices.Concat([]byte(`,"`+wire.Replaces+`":`), number)
	_ = store.EachMember(a.raw, func(name string, _, value jsontext.Value) error { // it was read before
		if name == wire.Replaces {
			to = offset(a.raw, value) + len(value)
			from, note = to-len(value), number
		}
		return nil
	})
	return decodeAgent(a.name, slices.Concat(a.raw[:from], note, a.raw[to:]))
}

// encode writes the record.
func (d *document) encode() []byte {
	b := make([]byte, 0, d.size+len(`{"agents":{}}`))
	b = append(b, `{"agents":`...)
	from := len(b)
	if d.json != nil {
		b = append(b, d.json...)
	} else {
		b = d.appendAgents(b, func(a *agent) []byte { return a.raw })
		d.json = b[from:len(b):len(b)]
		d.show()
	}
	for _, m := range d.rest {
		b = append(b, ',')
		b = append(b, m.name...)
		b = append(b, ':')
		b = append(b, m.raw...)
	}
	return append(b, '}')
}

// show makes what replies show of the agents.
func (d *document) show() {
	d.shown = d.json
	if slices.ContainsFunc(d.agents, func(a agent) bool { return len(a.shown) != len(a.raw) }) {
		d.shown = d.appendAgents(make([]byte, 0, len(d.json)), func(a *agent) []byte { return a.shown })
	}
}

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

// appendName appends an encoded name; one that was stored by hand may need escapes.
func appendName(b []byte, name string) []byte {
	if wire.ValidName(name) {
		b = append(b, '"')
		b = append(b, name...)
		return append(b, '"')
	}
	b, err := jsontext.AppendQuote(b, name)
	if err != nil {
		panic(fmt.Sprintf("quote a name that was decoded: %v", err))
	}
	return b
}

// decode reads a record. It fails on what is no JSON object, or leaves open which agents there are; an agent whose own
// value cannot be read is kept as it is.
func decode(value []byte) (*document, error) {
	d := &document{size: len(`{"agents":{}}`), json: []byte(`{}`)}
	seen := false
	err := store.EachMember(value, func(name string, quoted, raw jsontext.Value) error {
		if name != "agents" {
			d.rest = append(d.rest, member{bytes.Clone(quoted), bytes.Clone(raw)})
			d.size += len(quoted) + len(raw) + len(`:,`)
			return nil
		}
		if seen {
			return errors.New("agents is there twice")
		}
		seen = true
		d.json = bytes.Clone(raw)
		return store.EachMember(raw, func(name string, quoted, raw jsontext.Value) error {
			a := decodeAgent(name, raw)
			d.agents = append(d.agents, a)
			d.size += len(appendName(nil, name)) + len(a.raw) + len(`:,`)
			d.config += a.quota()
			if a.state.Valid() {
				d.room += spare(a.state)
			}
			return nil
		})
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(d.agents, func(a, b agent) int { return strings.Compare(a.name, b.name) })
	for i := 1; i < len(d.agents); i++ {
		if d.agents[i].name == d.agents[i-1].name {
			return nil, errors.New("an agent is there twice")
		}
	}
	d.show()
	return d, nil
}

// decodeAgent reads an agent's value as far as it can be read.
func decodeAgent(name string, raw []byte) agent {
	for _, s := range wire.States() {
		if bytes.Equal(raw, plain(s)) {
			return agent{name: name, state: s, raw: plain(s), shown: plain(s)}
		}
	}
	a := agent{name: name, raw: bytes.Clone(raw)}
	a.shown = a.raw
	states, configs := 0, 0
	err := store.EachMember(a.raw, func(member string, _, value jsontext.Value) error {
		if member == wire.Replaces {
			if json.Unmarshal(value, &a.replaces) != nil { // put there by hand
				a.replaces = 0
			}
			a.shown = nil
		}
		if member == configMember {
			if configs++; value.Kind() == '{' && string(value) != string(wire.NoConfig) {
				a.config = value
			}
		}
		if member != "state" {
			return nil
		}
		states++
		a.to = offset(a.raw, value) + len(value)
		a.from = a.to - len(value)
		if s, err := jsontext.AppendUnquote(nil, value); err == nil && value.Kind() == '"' {
			a.state = wire.State(s)
		}
		return nil
	})
	if err != nil || states != 1 {
		a.state = ""
	}
	if configs > 1 { // put there by hand: nobody can say which one counts
		a.config = nil
	}
	if a.shown == nil {
		a.shown = withoutMember(a.raw, wire.Replaces)
	}
	if !a.state.Valid() {
		a.unknown = a.state
		a.state, a.from, a.to = "", 0, 0
	}
	return a
}

// withoutMember is an object without the members of a name.
func withoutMember(object []byte, name string) []byte {
	b := []byte{'{'}
	_ = store.EachMember(object, func(member string, quoted, value jsontext.Value) error { // it was read before
		if member != name {
			if len(b) > 1 {
				b = append(b, ',')
			}
			b = slices.Concat(b, quoted, []byte{':'}, value)
		}
		return nil
	})
	return append(b, '}')
}

// offset is where part begins within whole, of which it is a slice.
func offset(whole, part []byte) int { return cap(whole) - cap(part) }
