package declare

import (
	"bytes"
	"encoding/json"
	"maps"
	"testing"

	"muster/wire"
)

// FuzzRewrite sets or creates one agent in an arbitrary stored value, and encodes the result. The
// rest of the record must be preserved byte for byte, as decoded by the standard library.
func FuzzRewrite(f *testing.F) {
	f.Add([]byte(`{"agents":{"a":{"state":"up"}}}`), "a", byte(3), false)
	f.Add([]byte(`{ "x" : 9007199254740993, "agents" : { "b" : { "state" : "\u0075p", "y":[1, 2] } } }`), "a", byte(0), true)
	f.Fuzz(func(t *testing.T, value []byte, name string, state byte, create bool) {
		d, err := decodeDocument(value)
		if err != nil {
			if d != nil {
				t.Fatal("decoding returned both a document and an error")
			}
			return
		}
		if !json.Valid(value) {
			t.Fatal("invalid JSON was decoded")
		}
		before, unique := unpack(t, value)
		first := encodeString(d)
		checkSameRecord(t, "written again", first, before, unique)
		if again, err := decodeDocument([]byte(first)); err != nil || agentStates(again) != agentStates(d) {
			t.Fatalf("re-encoded as %s: %v", first, err)
		}
		if !wire.ValidName(name) {
			return // request validation rejects it
		}
		c := change{agent: name, state: wire.States()[int(state)%len(wire.States())], isCreate: create}
		next, changed, err := applyToCopy(d, largeLimit, c)
		if encodeString(d) != first {
			t.Fatalf("the shared document was modified: %s", encodeString(d))
		}
		if !changed {
			if encodeString(next) != first {
				t.Fatalf("not changed (%v), but now %s", err, encodeString(next))
			}
			return
		}
		for _, a := range d.agents {
			if local := a.withoutForeignReplaces(baseRevision); local.droppedReplaces != 0 {
				before.agents[a.name] = local.raw
			}
		}
		stored := encodeString(next)
		checkSize(t, next)
		back, err := decodeDocument([]byte(stored))
		if err != nil {
			t.Fatalf("stored as %s: %v", stored, err)
		}
		at, found := back.find(name)
		if !found || back.agents[at].state != c.state || agentStates(back) != agentStates(next) {
			t.Fatalf("%s is stored as %s", agentStates(next), stored)
		}
		if unique {
			after, _ := unpack(t, []byte(stored))
			own := otherFields(t, before.agents[name])
			if !maps.EqualFunc(own, otherFields(t, after.agents[name]), equal) {
				t.Fatalf("the agent's other fields changed from %s to %s", before.agents[name], after.agents[name])
			}
			before.agents[name] = after.agents[name]
		}
		checkSameRecord(t, "changed", stored, before, unique)
	})
}

// record is a stored declaration as decoded by encoding/json.
type record struct{ top, agents map[string]json.RawMessage }

// unpack decodes a declaration. unique is false if it has duplicate keys, which the maps cannot
// represent.
func unpack(t *testing.T, value []byte) (r record, unique bool) {
	t.Helper()
	if err := json.Unmarshal(value, &r.top); err != nil {
		t.Fatalf("%s: %v", value, err)
	}
	r.agents = map[string]json.RawMessage{}
	if raw, ok := r.top["agents"]; ok {
		if err := json.Unmarshal(raw, &r.agents); err != nil {
			t.Fatalf("agents of %s: %v", value, err)
		}
	}
	d := mustDecode(t, string(value))
	n := len(r.top)
	if _, ok := r.top["agents"]; ok {
		n--
	}
	delete(r.top, "agents")
	return r, n == len(d.unknownFields) && len(r.agents) == len(d.agents)
}

// checkSameRecord checks that value is valid JSON and, if unique is set, has the same content as
// want.
func checkSameRecord(t *testing.T, what, value string, want record, unique bool) {
	t.Helper()
	if !json.Valid([]byte(value)) {
		t.Fatalf("%s: invalid JSON: %s", what, value)
	}
	got, _ := unpack(t, []byte(value))
	if unique && !(maps.EqualFunc(got.top, want.top, equal) && maps.EqualFunc(got.agents, want.agents, equal)) {
		t.Fatalf("%s: %s\nhad %s and agents %s", what, value, want.top, want.agents)
	}
}

// otherFields returns an agent's fields except state and replaces, which a change may write. The
// result is empty for a nil agent.
func otherFields(t *testing.T, agent json.RawMessage) map[string]json.RawMessage {
	m := map[string]json.RawMessage{}
	if agent != nil {
		if err := json.Unmarshal(agent, &m); err != nil {
			t.Fatalf("%s: %v", agent, err)
		}
	}
	delete(m, "state")
	delete(m, "replaces")
	return m
}

func equal(a, b json.RawMessage) bool { return bytes.Equal(a, b) }
