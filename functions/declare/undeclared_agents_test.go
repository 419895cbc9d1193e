package declare

import (
	"fmt"
	"slices"
	"testing"

	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// With "existing", a misspelled name creates neither an agent nor a hive.
func TestExisting_RejectsUndeclaredAgentsAndHives(t *testing.T) {
	r := newFixture()
	r.mustSet(t, "h", "web", wire.Up)
	r.mustSet(t, "h", "old", wire.Destroyed)
	both := map[string]*wire.Agent{"web": {State: wire.Paused}, "wbe": {State: wire.Paused}}
	for name, try := range map[string]func(hive string) (wire.Declaration, *wire.Error){
		"set": func(hive string) (wire.Declaration, *wire.Error) {
			return call(t, r.set, wire.Set{State: wire.Up, Existing: true}, hive, "wbe")
		},
		"apply": func(hive string) (wire.Declaration, *wire.Error) {
			return call(t, r.apply, wire.Apply{Agents: both, Existing: true}, hive)
		},
		"a dry run": func(hive string) (wire.Declaration, *wire.Error) {
			return call(t, r.apply, wire.Apply{Agents: both, Existing: true, DryRun: true}, hive)
		},
	} {
		before, _ := r.stored(t, "h")
		_, err := try("h")
		if err == nil || err.Code != wire.AgentNotDeclared || !slices.Equal(err.Details["agents"].([]string), []string{"old", "web"}) {
			t.Errorf("%s: %v, %v", name, err, err.Details)
		}
		if after, _ := r.stored(t, "h"); after != before {
			t.Errorf("%s changed %s to %s", name, before, after)
		}
		if _, err := try("hh"); err == nil || err.Code != wire.HiveNotDeclared {
			t.Errorf("%s on an undeclared hive: %v", name, err)
		}
	}
	if d, err := call(t, r.set, wire.Set{State: wire.Paused, Existing: true}, "h", "web"); err != nil || !d.Changed || d.Added != nil {
		t.Errorf("setting a declared agent: %+v, %v", d, err)
	}
	if _, err := call(t, r.set, wire.Set{State: wire.Destroyed, Existing: true}, "h", "old"); err != nil {
		t.Errorf("a destroyed agent counts as declared: %v", err)
	}
	if _, err := call(t, r.create, wire.Set{State: wire.Up, Existing: true}, "h", "web"); err == nil || err.Details["field"] != "existing" {
		t.Errorf("create: %v", err)
	}
}

func TestExisting_NamesAHundredAgentsAtMost(t *testing.T) {
	r := newFixture()
	agents := map[string]*wire.Agent{}
	for i := range 300 {
		agents[fmt.Sprintf("a%03d", i)] = &wire.Agent{State: wire.Up}
	}
	if _, err := call(t, r.apply, wire.Apply{Agents: agents}, "h"); err != nil {
		t.Fatal(err)
	}
	_, err := call(t, r.set, wire.Set{State: wire.Up, Existing: true}, "h", "b")
	if err == nil || len(err.Details["agents"].([]string)) != 100 {
		t.Errorf("%v", err)
	}
}

// A retry's reply lists the agents that the first attempt added, although they exist by then.
func TestAdded_IsIncludedInTheReplyToARetry(t *testing.T) {
	r := newFixture()
	from := store.Origin{RequestID: "r1", Digest: "d", MemoKey: wire.IdempotencyKey("set", []string{"h", "a"}, "r1")}
	for i := range 2 {
		d, err := awaitReply(t, startRequest(t, r.set, &runtime.Request[wire.Set]{IDs: []string{"h", "a"}, Body: wire.Set{State: wire.Up}, Origin: from}))
		if err != nil || !d.Changed || !slices.Equal(d.Added, []string{"a"}) {
			t.Errorf("attempt %d: %+v, %v", i+1, d, err)
		}
	}
	if d := r.mustSet(t, "h", "a", wire.Paused); d.Added != nil {
		t.Errorf("an existing agent is listed as added: %+v", d)
	}
}
