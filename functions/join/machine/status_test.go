package machine

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/go-json-experiment/json" // encodes the replies; omits different fields than encoding/json

	"muster/wire"
)

// schema is the subset of an OpenAPI schema that testdata/join_state.json uses. That file holds
// MultirackJoinServiceState and its dependencies from the reference API, without descriptions.
type schema struct {
	Ref        string            `json:"$ref"`
	Type       string            `json:"type"`
	Enum       []string          `json:"enum"`
	Nullable   bool              `json:"nullable"`
	Required   []string          `json:"required"`
	Properties map[string]schema `json:"properties"`
	Items      *schema           `json:"items"`
	Additional *schema           `json:"additionalProperties"`
	OneOf      []schema          `json:"oneOf"`
	AllOf      []schema          `json:"allOf"`
}

type schemas map[string]schema

func readSchemas(t *testing.T) (all schemas) {
	b, err := os.ReadFile("testdata/join_state.json")
	if err == nil {
		err = json.Unmarshal(b, &all)
	}
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// check validates v against s and returns the violations. A referenced schema that is missing
// counts as a string, except ConfigurationMember, which is a two-element array.
func (all schemas) check(at string, s schema, v any) []string {
	wrong := func(format string, args ...any) []string {
		return []string{at + ": " + fmt.Sprintf(format, args...)}
	}
	if v == nil && s.Nullable {
		return nil
	}
	if name, ok := strings.CutPrefix(s.Ref, "#/components/schemas/"); ok {
		if name == "ConfigurationMember" {
			if pair, ok := v.([]any); !ok || len(pair) != 2 {
				return wrong("want a pair")
			}
			return nil
		}
		if s, ok = all[name]; !ok {
			s = schema{Type: "string"}
		}
		return all.check(at, s, v)
	}
	var problems []string
	for _, s := range s.AllOf {
		problems = append(problems, all.check(at, s, v)...)
	}
	if len(s.AllOf) > 0 {
		return problems
	}
	if len(s.OneOf) > 0 {
		for _, s := range s.OneOf {
			if problems = all.check(at, s, v); len(problems) == 0 {
				return nil
			}
		}
		return wrong("matches none of the %d alternatives: %v", len(s.OneOf), v)
	}
	switch x := v.(type) {
	case map[string]any:
		if s.Type != "object" {
			return wrong("want %s", s.Type)
		}
		for _, name := range s.Required {
			if _, ok := x[name]; !ok {
				problems = append(problems, wrong("%s is missing", name)...)
			}
		}
		for name, v := range x {
			p, known := s.Properties[name]
			if !known && s.Additional != nil {
				p, known = *s.Additional, true
			}
			if known {
				problems = append(problems, all.check(at+"."+name, p, v)...)
			}
		}
	case []any:
		if s.Type != "array" {
			return wrong("want %s", s.Type)
		}
		for i, v := range x {
			problems = append(problems, all.check(fmt.Sprintf("%s[%d]", at, i), *s.Items, v)...)
		}
	case string:
		if s.Type != "string" || len(s.Enum) > 0 && !slices.Contains(s.Enum, x) {
			return wrong("%q, want %s %v", x, s.Type, s.Enum)
		}
	case float64:
		if s.Type != "integer" || x != float64(int64(x)) || x < 0 {
			return wrong("%v, want %s", x, s.Type)
		}
	default:
		return wrong("%v, want %s", v, s.Type)
	}
	return problems
}

// asJSON returns the record's status as a client decodes it.
func asJSON(t *testing.T, r *Record) map[string]any {
	t.Helper()
	b, err := json.Marshal(Describe("r1", r))
	if err != nil {
		t.Fatal(err)
	}
	var m map[string]any
	if err := json.Unmarshal(b, &m); err != nil {
		t.Fatal(err)
	}
	return m
}

// In every state, the status matches the reference schema and has all of its fields. Muster only
// adds fields.
func TestStatus_MatchesTheReferenceSchema(t *testing.T) {
	all := readSchemas(t)
	variants := map[string]schema{}
	for _, s := range all["MultirackJoinServiceState"].OneOf {
		variants[s.Properties["state"].Enum[0]] = s
	}
	ours := []State{ConfiguringNetwork, AwaitingCompletion, Initialized} // the reference has no such states
	seen := map[string]map[string]bool{}
	for _, c := range statuses(t) {
		m := asJSON(t, c)
		state := m["state"].(string)
		if seen[state] == nil {
			seen[state] = map[string]bool{}
		}
		for name := range m {
			seen[state][name] = true
		}
		if variant, ok := variants[state]; ok {
			if wrong := all.check(state, variant, m); len(wrong) > 0 {
				t.Errorf("%v\n%v", wrong, m)
			}
		} else if !slices.Contains(ours, State(state)) {
			t.Errorf("the reference has no state %q", state)
		}
	}
	for state, variant := range variants {
		for name := range variant.Properties {
			if state != "task_panicked" && !seen[state][name] {
				t.Errorf("%s never has %s", state, name)
			}
		}
	}
	for _, s := range ours {
		if seen[string(s)] == nil {
			t.Errorf("no status of %s was checked", s)
		}
	}
}

// statuses returns records in every state, including an epoch that follows a committed one.
func statuses(t *testing.T) (all []*Record) {
	for _, s := range situations {
		sim := simulationOf(t, "a", "b", "c", "d")
		s.setUp(sim)
		all = append(all, sim.rec)
	}
	sim := simulationOf(t, "a", "b", "c", "d")
	sim.join("a", "b", "c")
	sim.until(Committing)
	sim.silence("c")
	sim.step(1)
	sim.join("a", "b", "d")
	for _, s := range []State{Reconfiguring, Committing, StartingAgents} {
		sim.until(s)
		all = append(all, sim.rec)
	}
	sim.sleds[sledNamed("b")].broken[wire.SledStart] = 1
	sim.step(1)
	return append(all, sim.rec)
}

// The fields that the contract adds appear only in the states to which they apply.
func TestStatus_FieldsByState(t *testing.T) {
	const of = " rack state"
	want := map[string]string{
		"nothing":                       of,
		"requested":                     of + " generation id",
		"starting":                      of + " generation id missing",
		"reconfiguring":                 of + " generation id missing epoch members rack_id threshold",
		"preparing":                     of + " generation id missing acked_prepares config",
		"committing, no ack":            of + " generation id missing acked commit_crash_tolerance epoch fatal_errors members rack_id threshold transient_errors",
		"committing, enough":            of + " generation id missing problems acked commit_crash_tolerance epoch fatal_errors members rack_id threshold transient_errors",
		"starting agents":               of + " generation id missing sleds",
		"configuring, the first config": of + " generation id missing sleds",
		"configuring, a later config":   of + " generation id missing sleds written_generation",
		"awaiting completion":           of + " generation id sleds written_generation",
		"completed":                     of + " generation id sleds written_generation",
		"failed":                        of + " generation id message",
		"wrong size":                    of + " generation id message",
		"initialized":                   of + " generation id sleds written_generation",
	}
	for _, s := range situations {
		if want[s.name] == "" {
			continue
		}
		sim := simulationOf(t, "a", "b", "c", "d")
		s.setUp(sim)
		names := strings.Fields(want[s.name])
		slices.Sort(names)
		if got := slices.Sorted(maps.Keys(asJSON(t, sim.rec))); !slices.Equal(got, names) {
			t.Errorf("%s:\n got %v\nwant %v", s.name, got, names)
		}
	}
}

// The status shows which agents have started, and the last error of each that has not.
func TestStatus_LastErrorUntilStarted(t *testing.T) {
	sim := simulationOf(t, "a", "b", "c")
	sim.join("a", "b", "c")
	sim.until(StartingAgents)
	sim.sleds[sledNamed("b")].broken[wire.SledStart] = 1
	sim.silence("c")
	sim.step(1)
	got := fmt.Sprint(asJSON(t, sim.rec)["sleds"])
	for i, want := range []string{
		"start_state:map[type:started]",
		"start_state:map[last_error:Internal: it is broken type:in_progress]",
		"start_state:map[last_error:Unavailable: no answer type:in_progress]",
	} {
		id := fmt.Sprintf("sled_id:%s sled_subnet:map[net:fd00:1122:3344:20%d::/64]", sim.rec.Sleds[i].ID, i+1)
		if !strings.Contains(got, want) || !strings.Contains(got, id) {
			t.Errorf("no %s or %s in %s", want, id, got)
		}
	}
	sim.step(1)
	if got := Describe("r1", sim.rec); names(got.Missing) != "c" || got.Sleds[1].StartState != (startState{Type: "started"}) {
		t.Errorf("%+v", got)
	}
}

func TestOperation_OfEverySituation(t *testing.T) {
	want := map[string]wire.RackOperation{
		"nothing":                     {Status: "uninitialized"},
		"requested":                   {Status: "multirack_join_in_progress", ID: "1", Step: "requested"},
		"configuring, a later config": {Status: "multirack_join_in_progress", ID: "1", Step: "configuring_network"},
		"awaiting completion":         {Status: "multirack_join_in_progress", ID: "1", Step: "awaiting_completion"},
		"completed":                   {Status: "multirack_join_completed", ID: "1"},
		"failed":                      {Status: "multirack_join_failed", ID: "1", Message: "no room"},
		"wrong size": {Status: "multirack_join_in_progress", ID: "1", Step: "invalid_membership_size",
			Message: "2 sleds cannot form a trust quorum, which needs 3 to 32; send start again with the right sleds"},
		"initialize requested": {Status: "initializing", ID: "1", Step: "requested"},
		"initialize preparing": {Status: "initializing", ID: "1", Step: "trust_quorum_preparing"},
		"initialized":          {Status: "initialized", ID: "1"},
		"initialize failed":    {Status: "initialization_failed", ID: "1", Message: "no room"},
	}
	for _, s := range situations {
		if sim, ok := simulationOf(t, "a", "b", "c", "d"), want[s.name].Status != ""; ok {
			s.setUp(sim)
			if got := Operation(sim.rec); got != want[s.name] {
				t.Errorf("%s: %+v", s.name, got)
			}
		}
	}
}

// A sled is a member only once it has committed.
func TestSledState(t *testing.T) {
	epoch := new(uint64)
	for want, id := range map[string]wire.Identity{
		"free":     {RackID: new(string)},
		"prepared": {PreparedEpoch: epoch},
		"member":   {PreparedEpoch: epoch, CommittedEpoch: epoch},
		"started":  {PreparedEpoch: epoch, CommittedEpoch: epoch, Started: true},
	} {
		if got := SledState(id); got != want {
			t.Errorf("%+v is %s, want %s", id, got, want)
		}
	}
}
