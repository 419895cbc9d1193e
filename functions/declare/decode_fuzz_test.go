package declare

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/fleet"
	"muster/internal/testing/malformed"
	"muster/wire"
)

// FuzzDecodeDeclaration compares the shared decoder with a reference: the decoder of the releases, whose
// hives and replicas read the same records.
func FuzzDecodeDeclaration(f *testing.F) {
	for record := range malformed.Declarations(`{"command":["x"]}`) {
		f.Add([]byte(record))
	}
	f.Add([]byte(`{}`))
	f.Add([]byte(`{"agents":{"b":{"state":"destroyed"},"a":{"replaces":3, "state" : "paused","config":{}}},"restored":{"id":"r"}}`))
	f.Add([]byte(`{"agents":{"a":{"state":"up","config":{"a":1},"config":7,"replaces":3,"replaces":null},"b":{"replaces":1,"replaces":-1}}}`))
	f.Fuzz(func(t *testing.T, value []byte) {
		want, wantErr := referenceDocument(value)
		got, err := decodeDocument(value)
		if fmt.Sprint(err) != fmt.Sprint(wantErr) {
			t.Fatalf("got %v, want %v", err, wantErr)
		} else if err != nil {
			return
		}
		if len(got.agents) == 0 {
			got.agents = nil
		}
		// The reference does not recognize a restore mark whose name has escapes, and counts its size.
		if slices.ContainsFunc(got.unknownFields, func(f fleet.Field) bool { return isRestoredField(f) && string(f.RawName) != `"restored"` }) {
			got.size = want.size
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got  %+v\nwant %+v", got, want)
		}
	})
}

// referenceDocument parses a stored declaration. It fails if the value or its "agents" field is not a
// JSON object, or if a duplicate key makes the set of agents ambiguous. An invalid agent is not an
// error; its bytes are preserved.
func referenceDocument(value []byte) (*document, error) {
	d := &document{size: len(`{"agents":{}}`), agentsJSON: []byte(`{}`)}
	sawAgents := false
	err := referenceMembers(value, func(name string, quoted, raw jsontext.Value) error {
		if name != "agents" {
			d.unknownFields = append(d.unknownFields, fleet.Field{Name: name, RawName: bytes.Clone(quoted), Raw: bytes.Clone(raw)})
			// A restore must not make a full declaration unchangeable. Its mark is not in replies, so
			// it fits in replyOverhead.
			if string(quoted) != `"restored"` || len(quoted)+len(raw) > replyOverhead-len(`:,`) {
				d.size += len(quoted) + len(raw) + len(`:,`)
			}
			return nil
		}
		if sawAgents {
			return errors.New("duplicate agents field")
		}
		sawAgents = true
		d.agentsJSON = bytes.Clone(raw)
		return referenceMembers(raw, func(name string, quoted, raw jsontext.Value) error {
			a := referenceAgent(name, raw)
			d.agents = append(d.agents, a)
			d.size += len(appendName(nil, name)) + len(a.raw) + len(`:,`)
			d.configBytes += a.quotaUsage()
			if a.state.Valid() {
				d.headroom += stateHeadroom(a.state)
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
			return nil, errors.New("duplicate agent name")
		}
	}
	d.encodeReplyJSON()
	return d, nil
}

// referenceAgent parses an agent's JSON value. It never fails: if the value has no single valid state,
// the result's state is "".
func referenceAgent(name string, raw []byte) agent {
	for _, s := range wire.States() {
		if bytes.Equal(raw, plainEncodings[s]) {
			return agent{name: name, state: s, raw: plainEncodings[s], replyJSON: plainEncodings[s]}
		}
	}
	a := agent{name: name, raw: bytes.Clone(raw)}
	a.replyJSON = a.raw
	states, configs := 0, 0
	err := referenceMembers(a.raw, func(field string, _, value jsontext.Value) error {
		if field == wire.Replaces {
			if json.Unmarshal(value, &a.replaces) != nil { // not a revision number; edited manually
				a.replaces = 0
			}
			a.replyJSON = nil // rebuilt below without this field
		}
		if field == configField {
			if configs++; value.Kind() == '{' && string(value) != string(wire.NoConfig) {
				a.config = value
			}
		}
		if field != "state" {
			return nil
		}
		states++
		a.stateEnd = cap(a.raw) - cap(value) + len(value)
		a.stateStart = a.stateEnd - len(value)
		if s, err := jsontext.AppendUnquote(nil, value); err == nil && value.Kind() == '"' {
			a.state = wire.State(s)
		}
		return nil
	})
	if err != nil || states != 1 {
		a.state = ""
	}
	if configs > 1 { // edited manually; the duplicate makes the config ambiguous
		a.config = nil
	}
	if a.replyJSON == nil {
		a.replyJSON = withoutField(a.raw, wire.Replaces)
	}
	if !a.state.Valid() {
		a.unknownState = a.state
		a.state, a.stateStart, a.stateEnd = "", 0, 0
	}
	return a
}

func referenceMembers(object []byte, f func(name string, quoted, raw jsontext.Value) error) error {
	dec := jsontext.NewDecoder(bytes.NewBuffer(object), jsontext.AllowDuplicateNames(true))
	if dec.PeekKind() != '{' {
		return errors.New("not a JSON object")
	}
	if _, err := dec.ReadToken(); err != nil {
		return fmt.Errorf("read object: %w", err)
	}
	for dec.PeekKind() == '"' {
		quoted, err := dec.ReadValue()
		if err != nil {
			return fmt.Errorf("read field: %w", err)
		}
		end := int(dec.InputOffset())
		quoted = object[end-len(quoted) : end]
		name, err := jsontext.AppendUnquote(nil, quoted)
		if err != nil {
			return fmt.Errorf("read field name: %w", err)
		}
		raw, err := dec.ReadValue()
		if err != nil {
			return fmt.Errorf("read field value: %w", err)
		}
		end = int(dec.InputOffset())
		if err := f(string(name), quoted, object[end-len(raw):end]); err != nil {
			return err
		}
	}
	if _, err := dec.ReadToken(); err != nil {
		return fmt.Errorf("read object: %w", err)
	}
	if rest := bytes.TrimLeft(object[dec.InputOffset():], " \t\r\n"); len(rest) > 0 {
		return errors.New("unexpected data after the JSON object")
	}
	return nil
}
