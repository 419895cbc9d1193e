package declare

import (
	"strings"
	"testing"

	"muster/wire"
)

func TestPatch(t *testing.T) {
	const before = `set a offline {"z":1.10,"env":{"V":1,"W":2}};`
	half := strings.Repeat("x", wire.ConfigMax/2)
	for _, c := range [][2]string{
		{before + `apply {"a":{"patch":{"env":{"V":3}}}}`, "true {a:{offline,config:{env:{V:3,W:2},z:1.10}}}"},
		{before + `apply {"a":{"state":"up","patch":{"env":null}}}`, "true {a:{up,config:{z:1.10}}}"},
		{before + `apply {"a":{"patch":{"env":null,"z":null}}}`, "true {a:{offline}}"},
		{before + `apply {"a":{"patch":{"env":{"V":1}}}}`, "false {a:{offline,config:{z:1.10,env:{V:1,W:2}}}}"},
		{before + `apply {"a":{"patch":{}}}`, "false {a:{offline,config:{z:1.10,env:{V:1,W:2}}}}"},
		{before + `apply {"a":{"config":{"n":1}}}`, "true {a:{offline,config:{n:1}}}"},
		{before + `apply {"a":{"config":{},"patch":{}}}`, "InvalidRequest"},
		{before + `apply {"a":{}}`, "InvalidRequest"},
		{before + `apply {"a":{"state":"up"},"b":{"patch":{"n":1}}}`, "AgentNotDeclared [a]"},
		{`apply {"a":{"patch":{"n":1}}}`, "HiveNotDeclared"},
		{`apply {"a":{"state":"up","patch":{"n":1,"m":null}}}`, "true {a:{up,config:{n:1}}}"},
		{`apply {"a":{"state":"up","patch":{"m":null}}}`, "true {a:{up}}"},
		{`set a destroyed; apply {"a":{"patch":{"n":1}}}`, "AgentDestroyed"},
		{`put {"a":{"state":"up","config":{"n":1,"n":2}}}; apply {"a":{"patch":{"m":1}}}`, "CorruptRecord"},
		{`set a up {"n":"` + half + `"}; apply {"a":{"patch":{"m":"` + half + `"}}}`, "TooLarge"},
	} {
		if got := newFixture().script(t, c[0]); got != c[1] {
			t.Errorf("%.200s: got %.200s, want %s", c[0], got, c[1])
		}
	}
}

func TestPatch_IsAcceptedBySetButNotByCreate(t *testing.T) {
	r := newFixture()
	r.runCommand(t, `set a paused {"n":1}`)
	if d, err := call(t, r.set, wire.Set{Patch: `{ "m": 2 }`}, "h", "a"); err != nil || d.Agents["a"] != (wire.Agent{State: wire.Paused, Config: `{"m":2,"n":1}`}) {
		t.Errorf("set: %+v, %v", d, err)
	}
	for field, body := range map[string]wire.Set{"patch": {State: wire.Up, Patch: `{}`}, "state": {Config: `{}`}} {
		if _, err := call(t, r.create, body, "h", "b"); err == nil || err.Details["field"] != field {
			t.Errorf("create with %+v: %v", body, err)
		}
	}
}

func TestEqualConfig_IsNoChange(t *testing.T) {
	const (
		first     = `set a up {"z":1,"b":"x"};`
		reordered = `put {"a":{"state":"paused","config":{"b":"x","z":1}}};` // as an older replica stores it
	)
	for _, c := range [][2]string{
		{first + `set a up {"b":"\u0078","z":1}`, "false {a:{up,config:{z:1,b:x}}}"},
		{first + `set a paused {"b":"x","z":1}`, "true {a:{paused,config:{z:1,b:x}}}"},
		{first + `set a up {"z":1.0,"b":"x"}`, "true {a:{up,config:{z:1.0,b:x}}}"},
		{first + `set a up {}; set a up {"b":"x","z":1}; undo {"revision":2}`, "false {a:{up,config:{b:x,z:1}}}"},
		{first + `set a up {}; set a up {"b":"x","z":1}; undo {"to_revision":1,"if_revision":3}`, "false {a:{up,config:{b:x,z:1}}}"},
		{first + `set a paused;` + reordered + `undo {"revision":2}`, "true {a:{up,config:{b:x,z:1}}}"},
	} {
		if got := newFixture().script(t, c[0]); got != c[1] {
			t.Errorf("%s: got %s, want %s", c[0], got, c[1])
		}
	}
	r := newFixture()
	r.script(t, first+`set a paused;`+reordered)
	if h, err := callBlocking[wire.History](t, r.history, wire.HistoryQuery{Agent: "a"}, "h"); err != nil || len(h.Changes) != 2 {
		t.Errorf("history lists reordered keys as a change: %+v, %v", h, err)
	}
}
