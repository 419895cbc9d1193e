package machine

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/functions/join/quorum"
	"muster/wire"
)

// fullRecord returns a record with every optional field set.
func fullRecord() *Record {
	n, now, b := uint64(1), time.Unix(1, 0), wire.Baseboard{PartNumber: "p", SerialNumber: "s"}
	one := []wire.Baseboard{b}
	return &Record{
		Message: "m", Since: 1, Written: 1, Sealed: true, Completed: &n, Resetting: true, Epoch: 1, LastCommitted: &n, Coordinator: &b, Told: true,
		SilentSince: &now, Config: &quorum.Configuration{}, Acked: one, Committed: one, Sleds: []Sled{{}}, Network: one, Again: true, Lost: one,
		Problems: []sledProblem{{}}, Failures: []coordinatorFailure{{}},
		Change: &Change{Kind: wire.ChangeMembers}, LastChange: &wire.RackChanged{}, Turn: 1, Tried: 1, Subnets: 1, Expunged: one, Left: one,
		Hives: []Hive{{}}, Unseen: one, Superseded: one,
	}
}

// The tests that use fullRecord rely on it setting every field, including new ones.
func TestFullRecord_SetsEveryField(t *testing.T) {
	var m map[string]jsontext.Value
	if err := json.Unmarshal(encodeRecord(fullRecord()), &m); err != nil {
		t.Fatal(err)
	}
	for f := range reflect.TypeFor[Record]().Fields() {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && m[name] == nil {
			t.Errorf("the full record does not set %s", name)
		}
	}
}

// A record survives a round trip in every state, with every field set, and with unknown fields.
func TestRecord_RoundTrip(t *testing.T) {
	full := fullRecord()
	full.State, full.Peers = Preparing, full.Acked
	for _, r := range append(statuses(t), full) {
		if !r.Exists() {
			continue
		}
		r.Rest = map[string]jsontext.Value{"x": jsontext.Value(`{"y":1}`)}
		b := encodeRecord(r)
		back, err := decodeRecord(b)
		if err != nil {
			t.Fatalf("%v: %s", err, b)
		}
		if string(encodeRecord(back)) != string(b) || string(encodeRecord(back.Clone())) != string(b) {
			t.Errorf("\nwrote %s\n read %s", b, encodeRecord(back))
		}
		if missing := missingField(b, back); missing != "" {
			t.Errorf("field %s was lost from %s", missing, b)
		}
	}
}

// missingMembers returns the name of a JSON field of b that is missing or different when r is
// encoded, or "" if there is none.
func missingField(b []byte, r *Record) string {
	var m, again map[string]jsontext.Value
	_ = json.Unmarshal(b, &m)
	_ = json.Unmarshal(encodeRecord(r), &again)
	for name, v := range m {
		if string(again[name]) != string(v) {
			return name
		}
	}
	return ""
}

// Unknown fields survive every rewrite, and do not leak into another record.
func TestRecord_PreservesUnknownFields(t *testing.T) {
	sim := simulationOf(t, "a", "b", "c")
	sim.join("a", "b", "c")
	text := strings.Replace(string(encodeRecord(sim.rec)), "{", `{"colour":"red","n":9007199254740993,"x":{"b":[1,{"c":1e2}],"a":null},`, 1)
	r, err := decodeRecord([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	sim.rec = r
	for sim.rec.State != AwaitingCompletion {
		sim.step(1)
	}
	if _, _, err := sim.complete(); err != nil {
		t.Fatal(err)
	}
	sim.until(Completed)
	if after := string(encodeRecord(sim.rec)); !strings.HasSuffix(after, `,"colour":"red","n":9007199254740993,"x":{"b":[1,{"c":1e2}],"a":null}}`) {
		t.Errorf("after the join, the record is %s", after)
	}
	if b := string(encodeRecord(sim.rec.Clone())); b != string(encodeRecord(sim.rec)) {
		t.Errorf("the copy is %s", b)
	}
}

func TestRecord_MalformedIsAnError(t *testing.T) {
	for name, text := range map[string]string{
		"nothing":             ``,
		"null":                `null`,
		"a list":              `[]`,
		"truncated":           `{"state":"failed"`,
		"no state":            `{"kind":"join"}`,
		"uninitialized state": `{"state":"uninitialized"}`,
		"unknown state":       `{"state":"task_panicked"}`,
		"in capitals":         `{"state":"STARTING"}`,
		"a number for state":  `{"state":1}`,
		"duplicate field":     `{"state":"failed","epoch":1,"epoch":2}`,
		"duplicate unknown":   `{"state":"failed","x":1,"x":2}`,
		"negative epoch":      `{"state":"failed","epoch":-1}`,
		"an epoch too large":  `{"state":"failed","epoch":18446744073709551616}`,
		"a fraction":          `{"state":"failed","epoch":1.5}`,
		"trailing text":       `{"state":"failed"} x`,
		"peers as strings":    `{"state":"failed","peers":["a"]}`,
		"a truncated digest":  `{"state":"failed","config":{"members":[[{"part_number":"p","serial_number":"s"},"00"]]}}`,
		"invalid timestamp":   `{"state":"failed","silent_since":"noon"}`,
		"no peers":            `{"state":"starting"}`,
		"no coordinator":      `{"state":"trust_quorum_preparing"}`,
		"broken UTF-8":        "{\"state\":\"failed\",\"message\":\"\xff\"}",
	} {
		if r, err := decodeRecord([]byte(text)); err == nil {
			t.Errorf("%s: read as %s", name, encodeRecord(r))
		}
	}
}

// Modifying a copy does not affect the original.
func TestClone_SharesNothingThatIsChangedInPlace(t *testing.T) {
	r := fullRecord()
	r.State, r.Peers, r.Known = Preparing, r.Acked, slices.Clone(r.Acked)
	r.Problems = []sledProblem{{Problem: "p"}}
	before := string(encodeRecord(r))
	c := r.Clone()
	for _, list := range []any{c.Peers, c.Known, c.Acked, c.Committed, c.Network, c.Sleds, c.Problems} {
		v := reflect.ValueOf(list)
		if v.Len() == 0 {
			t.Fatalf("%T is empty", list)
		}
		v.Index(0).SetZero()
	}
	if after := string(encodeRecord(r)); after != before {
		t.Errorf("\nbefore %s\nafter  %s", before, after)
	}
}
