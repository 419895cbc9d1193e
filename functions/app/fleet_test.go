package app

import (
	"slices"
	"strings"
	"testing"
	"time"

	"muster/functions/app/internal/machine"
	"muster/internal/agentconfig"
	"muster/internal/fleet"
	"muster/internal/testing/malformed"
	"muster/wire"
)

// observeWeb observes the app web on the selected hive h1 with the given records, and on h2, which has
// only labels.
func observeWeb(declaration, report string) (*machine.App, machine.Observation) {
	f, now := &fleetCache{hives: map[string]*hive{}, configs: map[string]*describedConfig{}}, time.Now()
	put := func(set func(*hive, wire.Revision), key, value string) {
		f.updater(set)(wire.Revision{Key: key, Revision: 1, Time: now, Value: []byte(value)})
	}
	put(f.setDeclaration, "h1", declaration)
	put(f.setReport, "h1", report)
	put(setLabels, "h1", `{"labels":{"role":"web"}}`)
	put(setLabels, "h2", `{"labels":{"role":"web"}}`)
	a := &machine.App{ID: "id", Select: machine.Selector{"role": "web"}, Good: &machine.Version{Number: 1, Config: `{"a":1}`}}
	return a, f.observe("web", a.Select, nil, restore{}, now)
}

func TestMalformedDeclarations_AreUnhealthyAndDoNotStopOtherHives(t *testing.T) {
	const config wire.Config = `{"a":1}`
	for record, want := range malformed.Declarations(string(config)) {
		a, o := observeWeb(record, `{"wanted_revision":1,"agents":{"web":{"state":"up","config_hash":"`+config.Hash()+`"}}}`)
		isUp := want == malformed.Up
		if s := machine.Status(a, o); o.Hives[0].Unreadable == isUp || (s.Counts[wire.AppHiveUnhealthy] == 1) == isUp {
			t.Errorf("%s: %+v", record, s.Agents)
		}
		if d := machine.Decide(a, o); len(d.Writes) != 1 || d.Writes[0].Hive != "h2" {
			t.Errorf("%s: %+v", record, d)
		}
		if a.Former, a.Prune = []machine.Selector{{"role": "old"}}, true; !isUp {
			o.Hives[1] = machine.Hive{Name: "h2", Labels: a.Select, State: wire.Up, Sync: fleet.InSync, InSyncFor: time.Hour}
			if d := machine.Decide(a, o); d.Save != nil {
				t.Errorf("%s: the prune does not wait: %+v", record, d.Save)
			}
		}
	}
}

func TestMalformedReports_AreUnhealthyAndDelayARemoval(t *testing.T) {
	const stopped = `{"agents":{"web":{"state":"offline","config":{"` + agentconfig.AppField + `":{"stopped":true}}}}}`
	for _, record := range malformed.Reports() {
		if s := machine.Status(observeWeb(`{"agents":{"web":{"state":"up"}}}`, record)); s.Counts[wire.AppHiveUnhealthy] != 1 || s.Serving != 0 {
			t.Errorf("%s: %+v", record, s.Agents)
		}
		a, o := observeWeb(stopped, record)
		if a.Removed = true; machine.Decide(a, o).Delete {
			t.Errorf("%s confirms that the agent has stopped", record)
		}
	}
}

func TestUnreadableLabels_AreReportedAndDelayAPrune(t *testing.T) {
	for labels, unreadable := range map[string]bool{`{"labels":7}`: true, `null`: true, `{"labels":{"role":"db"}}`: false} {
		f, now := &fleetCache{hives: map[string]*hive{}}, time.Now()
		f.updater(setLabels)(wire.Revision{Key: "h2", Revision: 1, Time: now, Value: []byte(labels)})
		a, _ := observeWeb(`{}`, `{}`)
		o := f.observe("web", a.Select, nil, restore{}, now)
		o.Hives = slices.Insert(o.Hives, 0, machine.Hive{Name: "h1", Labels: a.Select, State: wire.Up, Sync: fleet.InSync, InSyncFor: time.Hour})
		if s := machine.Status(a, o); (s.Counts[wire.AppHiveUnselected] == 1) != unreadable {
			t.Errorf("%s: %+v", labels, s.Agents)
		}
		a.Former, a.Prune = []machine.Selector{{"role": "old"}}, true
		if s := machine.Status(a, o); strings.Contains(s.Message, "labels of h2") != unreadable {
			t.Errorf("%s: %s", labels, s.Message)
		}
		if d := machine.Decide(a, o); (d.Save != nil && strings.Contains(string(d.Save.Encode()), "hives pruned")) == unreadable {
			t.Errorf("%s: %+v", labels, d.Save)
		}
	}
}

func TestObserve_FindsAnAgentAmongOthers(t *testing.T) {
	_, o := observeWeb(`{"agents":{"x":{"state":"up"},"web":{"state":"up","config":{"`+agentconfig.AppField+`":{"version":3}}},"a":{"state":"paused"}}}`,
		`{"reported_at":"2001-01-01T00:01:00Z","agents":{"a":{"restarts":1},"web":{"state":"up","restarts":2,"since":"2001-01-01T00:00:00Z"}}}`)
	if h := o.Hives[0]; h.Version != 3 || h.State != wire.Up || !h.Up || h.Restarts != 2 || h.InSyncFor != time.Minute || h.DeclaredFor != 0 {
		t.Errorf("%+v", h)
	}
}

func TestEncode_WritesWhatOtherFunctionsRead(t *testing.T) {
	v := func(n int) machine.Version { return machine.Version{Number: n, Config: `{"a":1}`} }
	a := machine.App{
		Candidate: &machine.Candidate{Version: v(4), Failure: "f", RollBack: true}, Good: new(v(3)), Previous: new(v(2)), Earlier: []machine.Version{v(1)},
		Removed: true, Paused: true,
	}
	got, err := fleet.DecodeApp(a.Encode())
	if err != nil || got.Candidate != (fleet.AppVersion{Number: 4, Config: `{"a":1}`, Failure: "f", RollBack: true}) ||
		got.Good.Number != 3 || got.Previous.Number != 2 || len(got.Earlier) != 1 || !got.Removed || !got.Paused {
		t.Errorf("%+v, %v", got, err)
	}
}
