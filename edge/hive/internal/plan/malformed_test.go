package plan

import (
	"testing"

	"muster/internal/testing/malformed"
	"muster/wire"
)

func TestMalformedDeclarations_AreNotApplied(t *testing.T) {
	for record, readability := range malformed.Declarations(`{"a":1}`) {
		var want declaredAgent
		if readability == malformed.Up {
			want = declaredAgent{state: wire.Up, config: `{"a":1}`}
		}
		agents, err := parseDeclaration([]byte(record))
		if got, isListed := agents["web"]; (err != nil) != (readability == malformed.UnreadableRecord) || isListed != (err == nil) || got != want {
			t.Errorf("%s: %+v, %v", record, agents, err)
		}
	}
}

func TestUnreadableConfig_KeepsTheProcessAndIsReported(t *testing.T) {
	for _, bad := range []string{`7`, `["web"]`, `"{\"command\":[\"web\"]}"`, `true`, `{},"config":{}`, `7,"config":` + webConfig} {
		s := serving(t)
		for _, state := range []wire.State{wire.Up, wire.Paused} {
			if s.set(t, state, bad); s.applyDue() != "" || s.entry().State != wire.Up || s.entry().Error == "" {
				t.Errorf("%s with the config %s: %+v", state, bad, s.entry())
			}
		}
		if s.set(t, wire.Up, webConfig); s.applyDue() != "" || s.entry().Error != "" {
			t.Errorf("after repairing %s: %+v", bad, s.entry())
		}
		if s.set(t, wire.Offline, bad); s.agents["a"].goal() != wire.Offline || s.entry().Error != "" {
			t.Errorf("the config %s prevents a stop: %+v", bad, s.entry())
		}
	}
}
