package declare

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"muster/runtime"
	"muster/wire"
)

func TestDecode_MalformedRecordIsAnErrorAndNotEmpty(t *testing.T) {
	for name, record := range map[string]string{
		"nothing":                          "",
		"spaces":                           " \n",
		"null":                             "null",
		"array":                            `[]`,
		"string":                           `"up"`,
		"number":                           `7`,
		"words":                            `up`,
		"truncated":                        `{"agents":{"a":{"state":"up"`,
		"trailing words":                   `{"agents":{}} x`,
		"two documents":                    `{"agents":{}}{"agents":{}}`,
		"trailing NUL":                     "{\"agents\":{}}\x00",
		"byte order mark":                  "\uFEFF{\"agents\":{}}",
		"agents is null":                   `{"agents":null}`,
		"agents is an array":               `{"agents":[]}`,
		"agents is a string":               `{"agents":"a"}`,
		"agents is duplicated":             `{"agents":{},"agents":{}}`,
		"agents duplicated with escapes":   `{"agents":{},"\u0061gents":{}}`,
		"an agent is duplicated":           `{"agents":{"a":{"state":"up"},"b":{},"a":{"state":"up"}}}`,
		"an agent duplicated with escapes": `{"agents":{"a":{"state":"up"},"\u0061":{"state":"up"}}}`,
		"broken UTF-8":                     "{\"agents\":{\"a\":{\"state\":\"\xff\"}}}",
		"broken UTF-8 elsewhere":           "{\"agents\":{},\"x\":\"\xff\"}",
		"lone surrogate":                   `{"agents":{"\ud800":{"state":"up"}}}`,
		"10,000 brackets":                  strings.Repeat(`[`, 10000),
		"10,000 brackets inside":           `{"agents":{"a":` + strings.Repeat(`[`, 10000),
		"trailing comma":                   `{"agents":{},}`,
		"an invalid number":                `{"agents":{},"x":01}`,
	} {
		if d, err := decodeDocument([]byte(record)); err == nil {
			t.Errorf("%s: read as %s", name, agentStates(d))
		}
	}
}

func TestDecode_UnreadableAgentIsPreserved(t *testing.T) {
	for _, value := range []string{
		`null`, `7`, `"up"`, `true`, `[]`, `["up"]`, `{}`, `{"State":"up"}`, `{"state":null}`, `{"state":7}`, `{"state":["up"]}`,
		`{"state":""}`, `{"state":"UP"}`, `{"state":"banana"}`, `{"state":" up"}`, `{"state":"unknown"}`, `{"state":"up","state":"up"}`,
		`{"state":"banana","state":"up"}`, `{"x":{"state":"up"}}`, `{ "state" : "banana", "x" : 1e2 }`,
	} {
		record := `{"agents":{"a":` + value + `,"b":{"state":"up"}}}`
		d := mustDecode(t, record)
		if agentStates(d) != "a: b:up" {
			t.Errorf("%s is read as %s", value, agentStates(d))
		}
		if encodeString(d) != record {
			t.Errorf("%s is listed as %s", record, encodeString(d))
		}
		for _, c := range []change{setTo("a", wire.Up), setTo("a", wire.Destroyed), createAs("a", wire.Up)} {
			if _, _, err := applyToCopy(d, largeLimit, c); err == nil || wire.AsError(err).Code != wire.CorruptRecord {
				t.Errorf("%s was overwritten: %v", value, err)
			}
		}
		after, changed, err := applyToCopy(d, largeLimit, setTo("b", wire.Paused))
		if want := `{"agents":{"a":` + value + `,"b":{"state":"paused"}}}`; err != nil || !changed || encodeString(after) != want {
			t.Errorf("another agent: %v, %s, want %s", err, encodeString(after), want)
		}
	}
}

func TestDecode_ReadableAgent(t *testing.T) {
	for _, value := range []string{
		`{"state":"up"}`, ` { "state" : "up" } `, `{"state":"\u0075p"}`, `{"st\u0061te":"up"}`, `{"State":"banana","state":"up"}`,
		`{"a":{"state":"destroyed"},"state":"up","b":[{"state":7}]}`, `{"x":1,"x":2,"state":"up"}`, "{\n\t\"state\":\t\"up\"\r\n}",
	} {
		d := mustDecode(t, `{"agents":{"a":`+value+`}}`)
		if agentStates(d) != "a:up" {
			t.Errorf("%s is read as %s", value, agentStates(d))
			continue
		}
		if _, changed, err := applyToCopy(d, largeLimit, setTo("a", wire.Up)); changed || err != nil {
			t.Errorf("%s: setting the current state: changed %v, %v", value, changed, err)
		}
	}
}

// Unknown fields survive every rewrite byte for byte.
func TestUnknownFields_SurviveEveryChange(t *testing.T) {
	const (
		top    = `"note":{"by":"ops" , "n":9007199254740993,"f":1.50e+2},"\u00e9":"\/","note2":[ 1,2 ]`
		inA    = `{"cpu":9007199254740993,"state":"up","tags":{"a":[1.0, {"state":"x"}] , "é":"\u00e9"},"x":null}`
		inB    = `{ "state" : "paused" , "cpu" : 18446744073709551616 }`
		strewn = "{\n  \"agents\" : {\"a\":" + inA + ",\"b\":" + inB + "},\n  " + top + "\n}"
	)
	moved := func(value, to string) string {
		return strings.NewReplacer(`"state":"up"`, `"state":"`+to+`"`, `"state" : "paused"`, `"state" : "`+to+`"`).Replace(value)
	}
	record := func(parts ...string) string { return `{"agents":{` + strings.Join(parts, ",") + `},` + top + `}` }
	for name, c := range map[string]struct {
		changes []change
		want    string
	}{
		"another agent is set":     {[]change{setTo("z", wire.Up)}, record(`"a":`+inA, `"b":`+inB, `"z":{"state":"up"}`)},
		"another agent is created": {[]change{createAs("0", wire.Up)}, record(`"0":{"state":"up"}`, `"a":`+inA, `"b":`+inB)},
		"the same agent is set":    {[]change{setTo("a", wire.Offline)}, record(`"a":`+moved(inA, "offline"), `"b":`+inB)},
		"both are set":             {[]change{setTo("a", wire.Paused), setTo("b", wire.Up)}, record(`"a":`+moved(inA, "paused"), `"b":`+moved(inB, "up"))},
		"one is destroyed":         {[]change{setTo("b", wire.Destroyed)}, record(`"a":`+inA, `"b":`+moved(inB, "destroyed"))},
	} {
		got, changed, err := applyToCopy(mustDecode(t, strewn), largeLimit, c.changes...)
		if err != nil || !changed || encodeString(got) != c.want {
			t.Errorf("%s: changed %v, %v\n got %s\nwant %s", name, changed, err, encodeString(got), c.want)
		}
	}

	// They also survive a sequence of set, destroy and create, with a round trip after each change.
	d := mustDecode(t, strewn)
	for _, step := range []struct {
		change
		state wire.State
	}{
		{setTo("a", wire.Paused), wire.Paused}, {setTo("c", wire.Up), wire.Paused}, {setTo("a", wire.Destroyed), wire.Destroyed},
		{createAs("a", wire.Up), wire.Up}, {setTo("c", wire.Destroyed), wire.Up},
	} {
		next, _, err := applyToCopy(d, largeLimit, step.change)
		if err != nil {
			t.Fatalf("%s to %s: %v", step.agent, step.change.state, err)
		}
		d = mustDecode(t, encodeString(next))
		if !strings.HasSuffix(encodeString(d), `},`+top+`}`) {
			t.Errorf("after %s to %s the top-level fields differ: %s", step.agent, step.change.state, encodeString(d))
		}
		if !strings.Contains(strings.Replace(encodeString(d), `,"replaces":7`, "", 1), `"a":`+moved(inA, string(step.state))+`,"b":`+inB) {
			t.Errorf("after %s to %s the agents' fields differ: %s", step.agent, step.change.state, encodeString(d))
		}
	}
}

func TestEncode_RoundTrip(t *testing.T) {
	for name, record := range map[string]string{
		"empty":          `{"agents":{}}`,
		"every state":    `{"agents":{"a":{"state":"up"},"b":{"state":"offline"},"c":{"state":"paused"},"d":{"state":"destroyed"}}}`,
		"unknown fields": `{"agents":{"a":{"state":"up","x":1}},"y":[1, 2],"z":{}}`,
		"invalid names":  `{"agents":{"":{"state":"up"},"a \"b\"":{"state":"up"},"é":{"state":"up"}}}`,
		"invalid agents": `{"agents":{"a":7,"b":null}}`,
	} {
		d := mustDecode(t, record)
		if encodeString(d) != record {
			t.Errorf("%s: %s is encoded as %s", name, record, encodeString(d))
		}
		again := mustDecode(t, encodeString(d))
		if agentStates(again) != agentStates(d) || again.size != d.size || again.headroom != d.headroom {
			t.Errorf("%s: a round trip changed the document", name)
		}
	}
}

// The first change normalizes a manually written record: it sorts the agents and unescapes their
// names, but preserves unknown fields.
func TestEncode_NormalizesAManuallyWrittenRecord(t *testing.T) {
	d := mustDecode(t, `{ "x" : 1.0 , "agents" : { "b" : {"state":"up"} , "\u0061" : { "state" : "\u0075p" } } }`)
	got, _, err := applyToCopy(d, largeLimit, setTo("a", wire.Paused))
	if err != nil {
		t.Fatal(err)
	}
	if want := `{"agents":{"a":{ "state" : "paused" },"b":{"state":"up"}},"x":1.0}`; encodeString(got) != want {
		t.Errorf("\n got %s\nwant %s", encodeString(got), want)
	}
	if !json.Valid([]byte(encodeString(d))) {
		t.Errorf("the unmodified record encodes as invalid JSON: %s", encodeString(d))
	}
}

// Readers share a document, so changes to a clone must not affect it.
func TestClone_ChangesDoNotAffectTheOriginal(t *testing.T) {
	d := mustDecode(t, `{"agents":{"b":{"state":"up","x":1},"d":{"state":"up"}}}`)
	before, names := encodeString(d), agentStates(d)
	for _, c := range []change{setTo("a", wire.Up), setTo("b", wire.Paused), setTo("c", wire.Up), setTo("d", wire.Destroyed), setTo("e", wire.Up)} {
		first, _, err1 := applyToCopy(d, largeLimit, c)
		firstText := encodeString(first)
		second, _, err2 := applyToCopy(d, largeLimit, setTo("zz", wire.Offline), setTo(c.agent, wire.Offline))
		third, _, err3 := applyToCopy(first, largeLimit, setTo("0", wire.Up), setTo("b", wire.Offline))
		if err1 != nil || err2 != nil || err3 != nil {
			t.Fatal(err1, err2, err3)
		}
		if encodeString(d) != before || agentStates(d) != names || encodeString(first) != firstText {
			t.Errorf("%v: %s, %s\nwere %s, %s", c, encodeString(d), encodeString(first), before, firstText)
		}
		if slices.Equal(second.encode(), third.encode()) {
			t.Errorf("%v: two changes made the same document", c)
		}
	}
}

// Only the hive needs the "replaces" field.
func TestReply_OmitsReplaces(t *testing.T) {
	r := newFixture()
	r.mustSet(t, "h", "a", wire.Up)
	r.mustSet(t, "h", "b", wire.Destroyed)
	ids := func(names ...string) []string { return append([]string{"h"}, names...) }
	for i, ask := range []func() chan outcome{
		func() chan outcome {
			return startRequest(t, r.create, &runtime.Request[wire.Set]{IDs: ids("b"), Body: wire.Set{State: wire.Up}})
		},
		func() chan outcome { return startRequest(t, r.view, &runtime.Request[struct{}]{IDs: ids()}) },
		func() chan outcome {
			return startRequest(t, r.apply, &runtime.Request[wire.Apply]{IDs: ids(), Body: wire.Apply{Agents: map[string]*wire.Agent{}, DryRun: true}})
		},
	} {
		got := <-ask()
		if got.err != nil {
			t.Fatal(got.err)
		}
		if text := string(got.reply.(runtime.Appender).AppendJSON(nil)); !strings.Contains(text, `"agents":{"a":{"state":"up"},"b":{"state":"up"}}`) {
			t.Errorf("reply %d: %s", i, text)
		}
	}
	if stored, revision := r.stored(t, "h"); stored != `{"agents":{"a":{"state":"up"},"b":{"state":"up","replaces":2}}}` || revision != 3 {
		t.Errorf("stored at %d: %s", revision, stored)
	}
}
