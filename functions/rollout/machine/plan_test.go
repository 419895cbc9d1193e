package machine

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/go-json-experiment/json"
	"github.com/google/go-cmp/cmp"

	"muster/internal/agentconfig"
	"muster/wire"
)

// parse parses a valid start request in which the given JSON fields are overridden.
func parse(fields string) (Plan, error) {
	s := wire.RolloutStart{All: true, Agents: map[string]*wire.Agent{"web": {State: wire.Up}}}
	if err := json.Unmarshal([]byte("{"+fields+"}"), &s); err != nil {
		return Plan{}, err
	}
	return Parse(s)
}

func TestParse_Defaults(t *testing.T) {
	got, err := parse(`"agents":{"web":{"state":"up","config":{"b": 1.0, "a":"\u00e9"}}}`)
	want := Plan{
		Agents: map[string]*wire.Agent{"web": {State: wire.Up, Config: `{"b":1.0,"a":"\u00e9"}`}},
		Steps:  []string{"100%"}, MaxOff: 1, HealthyFor: 30 * second, Deadline: 300 * second, OnFailure: "halt",
	}
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Error(err, diff)
	}
}

// invalidRequests pairs invalid JSON fields with the field name that the error must report.
var invalidRequests = [][2]string{
	{`"all":false`, "select"}, {`"hives":["h1"]`, "select"}, {`"all":false,"select":{}`, "select"},
	{`"all":false,"select":{"a":"b c"}`, "select.a"}, {`"all":false,"hives":[]`, "hives"}, {`"all":false,"hives":["h1","*"]`, "hives[1]"},
	{`"agents":null`, "agents"}, {`"agents":{"a":null}`, "agents.a"}, {`"agents":{"a":{}}`, "agents.a.state"},
	{`"agents":{"a":{"config":{},"patch":{}}}`, "agents.a.patch"}, {`"exclude":["*"]`, "exclude[0]"},
	{`"agents":{"a":{"state":"up","config":{"a":"` + strings.Repeat("x", wire.ConfigMax) + `"}}}`, "agents.a.config"},
	{`"steps":[]`, "steps"}, {`"steps":["50%"]`, "steps"}, {`"steps":["0","100%"]`, "steps[0]"}, {`"steps":["101%","100%"]`, "steps[0]"},
	{`"steps":["5","2","100%"]`, "steps[1]"}, {`"max_off":0`, "max_off"}, {`"healthy_for":"-1s"`, "healthy_for"},
	{`"deadline":"30s"`, "healthy_for"}, {`"deadline":"0s"`, "deadline"}, {`"deadline":"5"`, "deadline"}, {`"on_failure":"stop"`, "on_failure"},
}

func TestParse_ErrorNamesTheInvalidField(t *testing.T) {
	for _, m := range invalidRequests {
		if _, err := parse(m[0]); err == nil || wire.AsError(err).Details["field"] != m[1] {
			t.Errorf("%.60s: %v; want an error for field %s", m[0], err, m[1])
		}
	}
}

// Every accepted plan survives encoding and decoding, and can be run.
func FuzzParse(f *testing.F) {
	f.Add(`"steps":["1","10%","100%"],"agents":{"a":{"state":"up","config":{"b":"\u00e9<","a":1e2}}}`)
	f.Add(`"agents":{"a":{"patch":{"b":null}},"b":{"config":{}},"c":{"state":"paused","patch":{}}}`)
	for _, m := range invalidRequests {
		f.Add(m[0])
	}
	f.Fuzz(func(t *testing.T, fields string) {
		p, err := parse(fields)
		if err != nil {
			return
		}
		r := Begin("id", p, 3, 0)
		r.Fence(nil)
		if again, err := decode(encode(&r)); err != nil || !cmp.Equal(again.Plan, p) {
			t.Fatalf("%+v is read as %+v, %v", p, again, err)
		}
		s := simulation{newWorld(3, p), make([]string, 3)}
		if s.run(3 * second); s.violated != "" {
			t.Fatal(s.violated)
		}
	})
}

func TestRecord_IsSmallHoweverManyHivesThereAre(t *testing.T) {
	const limit, year = 64 << 10, 365 * 24 * 3600 * second
	long := strings.Repeat("x", 64)
	p, _ := parse(`"agents":{"web":{"state":"up","config":{"a":"` + strings.Repeat("x", wire.ConfigMax-8) + `"}}}`)
	r := Begin(long, p, MaxHives, 0)
	r.Blocks = slices.Repeat([]uint64{math.MaxUint32}, len(r.Blocks))
	r.Tally.Worst = slices.Repeat([]wire.RolloutHive{{Hive: long, Error: strings.Repeat(`"`, maxErrorLen)}}, maxWorst)
	h := Hive{
		long, math.MaxUint32, SelectedForRollback, math.MaxUint32, Unreadable, true, true, true, true, true, true, 60 * year, year / 365, year / 365,
		true, true, math.MaxUint64, strings.Join(agentconfig.Features(), ","), agentSet{math.MaxUint64, math.MaxUint64}, true,
	}
	if record, block := len(Encode(r)), len(Encode(Block{Hives: slices.Repeat([]Hive{h}, BlockSize)})); record > limit || block > 144<<10 {
		t.Errorf("the record has %d bytes, a block %d", record, block)
	}
}

func TestRecord_Transitions(t *testing.T) {
	for from, want := range map[wire.RolloutStage]string{ // after pause, resume, return, cancel
		"running": "paused running returning cancelled", "paused": "paused running returning cancelled",
		"halted": "- running returning cancelled", "returning": "- - returning cancelled", "returned": "- - returned -",
		"done": "- - returning -", "cancelled": "- - returning cancelled", "superseded": "- running returning -",
	} {
		var got []string
		for _, turn := range []func(*Record) bool{(*Record).Pause, (*Record).Resume, (*Record).RollBack, (*Record).Cancel} {
			r := Record{State: from}
			if !turn(&r) && r.State == from {
				r.State = "-"
			}
			got = append(got, string(r.State))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %v; want %s", from, got, want)
		}
	}
}
