package acceptance

import (
	"bytes"
	"encoding/json"
	"fmt"
	"testing"

	"muster/runtime/natstest"
	"muster/wire"
)

// handmade is a record with fields that an operator or a later version of Muster may have added.
const handmade = `{"top":9007199254740993,"agents":{` +
	`"a":{"state":"up","hw":{"serial":9007199254740993,"r":1.10,"e":1E+2,"z":-0,"list":[1, 2,{"deep":null}]}},` +
	`"b":{"note":"é \u00e9 \/","state":"offline","n":0.1e-7},` +
	`"c":{"state":"paused"}},` +
	`"nested":{"b":1,"a":{"n":9007199254740993,"agents":{"x":1}}}, "text" : "<&>\u2028","empty":{},"null":null}`

// unknownFields are the paths of the fields in handmade that this version of Muster does not
// define.
var unknownFields = []string{
	"top", "nested", "text", "empty", "null", "agents.a.hw", "agents.b.note", "agents.b.n",
}

func TestUnknownFieldsArePreserved(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := startReplicaPair(t, s.URL(), s.URL())
		nc := connectCaller(t, s.URL(), a, b)
		kv := wantedBucket(t, nc)
		kv.put("h1", handmade)
		gone := map[string]bool{}
		for i, step := range []struct{ op, body, agent, want string }{
			{"set.h1.new", stateBody("up"), "new", "up"},
			{"set.h1.c", stateBody("up"), "c", "up"},
			{"set.h1.a", stateBody("paused"), "a", "paused"},
			{"create.h1.a", stateBody("up"), "a", "paused"},
			{"set.h1.b", stateBody("destroyed"), "b", "destroyed"},
			{"apply.h1", `{"agents":{"a":{"state":"offline"},"c":{"state":"paused"}}}`, "a", "offline"},
			{"create.h1.b", stateBody("up"), "b", "up"},
			{"set.h1.a", stateBody("destroyed"), "a", "destroyed"},
			{"set.h1.b", `{"state":"paused","reply":"brief"}`, "b", "paused"},
		} {
			mustRequest(t, nc, []*replica{a, b}[i%2].subject(step.op), step.body).mustSucceed(t)
			value, _ := kv.value("h1")
			if got := string(jsonField(t, value, "agents."+step.agent+".state")); got != `"`+step.want+`"` {
				t.Errorf("after %s: %s is %s, want %s", step.op, step.agent, got, step.want)
			}
			if step.want == "destroyed" {
				gone["agents."+step.agent] = true // a destroyed agent may lose its unknown fields
			}
			for _, path := range unknownFields {
				want, got := jsonField(t, handmade, path), jsonField(t, value, path)
				if bytes.Equal(want, got) || got == nil && gone[path[:min(len(path), len("agents.x"))]] {
					continue
				}
				t.Errorf("after %s: %s is %s, was %s", step.op, path, got, want)
			}
		}
	})
}

// jsonField returns the raw JSON at a dotted path, or nil if there is none.
func jsonField(t *testing.T, value, path string) json.RawMessage {
	t.Helper()
	raw := json.RawMessage(value)
	for _, name := range bytes.Split([]byte(path), []byte(".")) {
		var object map[string]json.RawMessage
		if err := json.Unmarshal(raw, &object); err != nil {
			t.Fatalf("%s of %s: %v", path, value, err)
		}
		if raw = object[string(name)]; raw == nil {
			return nil
		}
	}
	return raw
}

// Agents with a state from a later version, and unreadable records, are never overwritten.
func TestUnreadableRecordsArePreserved(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		startReplica(t, s.URL(), "declare")
		nc := natstest.Connect(t, s.URL())
		kv := wantedBucket(t, nc)
		for i, raw := range []string{`{"state":"hibernating","until":9007199254740993}`, `{"state":5}`, `{}`, `"up"`, `null`, `[1]`, `{"state":"up","state":"paused"}`} {
			hive := fmt.Sprintf("h%d", i)
			rev := kv.put(hive, `{"agents":{"a":{"state":"up"},"odd":`+raw+`}}`)
			for _, op := range []string{"set", "create"} {
				e := mustRequest(t, nc, "muster.declare."+op+"."+hive+".odd", stateBody("up")).mustFailWith(t, wire.CorruptRecord)
				if e.Details["key"] != hive || intDetail(e, "revision") != int64(rev) || e.Details["bucket"] != "muster_wanted" {
					t.Errorf("%s of %s: details %v", op, raw, e.Details)
				}
			}
			mustRequest(t, nc, "muster.declare.apply."+hive, `{"agents":{"a":{"state":"paused"},"odd":{"state":"up"}}}`).mustFailWith(t, wire.CorruptRecord)
			if _, at := kv.value(hive); at != rev {
				t.Errorf("%s: a refused change was stored", raw)
			}
			mustRequest(t, nc, "muster.declare.set."+hive+".a", stateBody("paused")).mustSucceed(t)
			mustRequest(t, nc, "muster.declare.create."+hive+".b", stateBody("up")).mustSucceed(t)
			value, _ := kv.value(hive)
			if got := jsonField(t, value, "agents.odd"); string(got) != raw {
				t.Errorf("%s became %s", raw, got)
			}
			var view struct {
				Agents map[string]json.RawMessage `json:"agents"`
			}
			got := mustRequest(t, nc, "muster.declare.view."+hive, "")
			if err := json.Unmarshal(got.raw, &view); err != nil || got.failure != nil || string(view.Agents["odd"]) != raw {
				t.Errorf("%s is viewed as %s", raw, got.raw)
			}
		}
		for i, corrupt := range []string{"", "null", "[]", `"x"`, "7", "{", `{"agents":[]}`, `{"agents":null}`, `{"agents":{"a":{"state":"up"}}} x`, "\xff\xfe"} {
			hive := fmt.Sprintf("broken%d", i)
			rev := kv.put(hive, corrupt)
			for _, op := range []string{"set." + hive + ".a", "create." + hive + ".a"} {
				got := mustRequest(t, nc, "muster.declare."+op, stateBody("up"))
				if got.failure == nil || got.failure.Code != wire.CorruptRecord {
					t.Errorf("%s over %q: %s", op, corrupt, got.raw)
				}
			}
			if got := mustRequest(t, nc, "muster.declare.view."+hive, ""); got.failure == nil || got.failure.Code != wire.CorruptRecord {
				t.Errorf("view of %q: %s", corrupt, got.raw)
			}
			if value, at := kv.value(hive); value != corrupt || at != rev {
				t.Errorf("%q was overwritten: %q", corrupt, value)
			}
		}
		var page struct {
			Hives []wire.HiveLine `json:"hives"`
		}
		mustRequest(t, nc, "muster.declare.list", "").mustDecode(t, &page)
		if len(page.Hives) != 17 {
			t.Errorf("%d hives listed, want all 17, including the unreadable ones", len(page.Hives))
		}
	})
}
