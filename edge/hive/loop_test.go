package hive

import (
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"muster/edge/hive/internal/plan"
	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// applyAll passes a declaration to the plan, and makes its changes as a hive without --on-change does.
func applyAll(t *testing.T, p *plan.Plan, revision uint64, record []byte) {
	t.Helper()
	if err := p.SetDeclaration(revision, record, start); err != nil {
		t.Fatal(err)
	}
	for _, c := range p.StartChanges(start) {
		p.FinishChange(c.Action, Config{Name: "h1"}.runOnChange(t.Context(), c.Action, c.Config), start)
	}
}

// An unreadable, missing or unreachable declaration changes nothing.
func TestApplyUpdate_MissingInformationChangesNothing(t *testing.T) {
	unreadable := map[string]string{
		"empty": "", "array": "[]", "words": "up", "truncated": `{"agents":{"a":{"state":"paused"}`,
		"agents is an array": `{"agents":[]}`, "agents twice": `{"agents":{"a":{"state":"paused"}},"agents":{}}`,
		"an agent twice": `{"agents":{"a":{"state":"paused"},"a":{"state":"up"}}}`, "trailing": `{"agents":{}}{}`,
		"broken UTF-8":   "{\"agents\":{\"a\":{\"state\":\"paused\"}},\"x\":\"\xff\"}",
		"agents is null": `{"agents":null}`,
	}
	for _, first := range []bool{true, false} {
		p, want := plan.New(plan.Options{}), ""
		if !first {
			want = "a:up b:paused"
			applyAll(t, p, 1, declared(want))
		}
		config := Config{Name: "h", Log: slog.New(slog.DiscardHandler)}
		check := func(what string) {
			t.Helper()
			if got := p.StartChanges(start.Add(time.Hour)); len(got) > 0 {
				t.Errorf("%s starts the changes %v", what, got)
			}
			if r := p.StartReport("", start); describeAgents(r) != want || r.WantedRevision > 1 {
				t.Errorf("after %s: reports %q of revision %d, want %q", what, describeAgents(r), r.WantedRevision, want)
			}
		}
		for name, record := range unreadable {
			if err := p.SetDeclaration(9, []byte(record), start); err == nil {
				t.Errorf("%s: no error", name)
			}
			config.applyUpdate(p, runtime.Observation{Revision: store.Revision{Key: "h", Revision: 9, Value: []byte(record)}})
			check(name)
		}
		config.applyUpdate(p, runtime.Observation{Blind: errors.New("not connected")})
		check("a disconnected watch")
		config.applyUpdate(p, runtime.Observation{Revision: store.Revision{Key: "h"}})
		check("no declaration")
		config.applyUpdate(p, runtime.Observation{Revision: store.Revision{Key: "h", Revision: 9, Marker: true}})
		check("a deleted declaration")
	}
}

func TestApplyUpdate_IgnoresOldRemoval(t *testing.T) {
	c, p := Config{Log: slog.New(slog.DiscardHandler)}, plan.New(plan.Options{})
	applyAll(t, p, 9, declared("a:up"))
	for _, revision := range []uint64{5, 10} {
		removal := wire.Revision{Revision: revision, Marker: true, Header: map[string][]string{wire.HeaderCEType: {wire.EventHiveDeclared}}}
		if applied := c.applyUpdate(p, runtime.Observation{Revision: removal}); applied != (revision > 9) {
			t.Errorf("removal at revision %d: applied %t", revision, applied)
		}
	}
}

func TestHive_WithoutACommandReportsWhatIsDeclared(t *testing.T) {
	p := plan.New(plan.Options{})
	applyAll(t, p, 1, declared("a:up b:destroyed"))
	if got := describeAgents(p.StartReport("", start)); got != "a:up b:destroyed" {
		t.Errorf("reports %s", got)
	}
}

func TestOpen_HiveThatRunsNothingRejectsCommands(t *testing.T) {
	rejected := "a:unknown(" + errNoExecutor.Error() + ")"
	for config, want := range map[string]string{`{"command":["/missing"]}`: rejected, `{"command":"x"}`: rejected, `{"version":2}`: "a:up"} {
		h, err := Open(Config{Name: "h1"})
		if err != nil {
			t.Fatal(err)
		}
		applyAll(t, h.plan, 1, fmt.Appendf(nil, `{"agents":{"a":{"state":"up","config":%s}}}`, config))
		if got := describeAgents(h.plan.StartReport("", start)); got != want {
			t.Errorf("%s: reports %s, want %s", config, got, want)
		}
	}
}

func TestExpandAddress(t *testing.T) {
	for in, want := range map[[2]string]string{
		{":80", "10.0.0.5"}: "10.0.0.5:80", {":80", "fd00::1"}: "[fd00::1]:80", {"web:80", "10.0.0.5"}: "web:80",
	} {
		if got := expandAddress(in[0], in[1]); got != want {
			t.Errorf("%v: %s, want %s", in, got, want)
		}
	}
}
