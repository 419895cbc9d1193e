package declare

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"muster/runtime"
	"muster/wire"
)

func withConfig(c change, config string) change {
	c.config = []byte(config)
	return c
}

func TestConfig_IsKeptReplacedOrRemoved(t *testing.T) {
	const web = `{"state":"up","config":{"command":["./web"],"n":1.0}}`
	for name, c := range map[string]struct {
		before string // the agent; "" for none
		change change
		after  string // "": unchanged
	}{
		"a new agent's config follows its state":                      {"", withConfig(setTo("a", wire.Up), `{"n":1.0}`), `{"state":"up","config":{"n":1.0}}`},
		"a new agent without a config":                                {"", withConfig(setTo("a", wire.Up), `{}`), `{"state":"up"}`},
		"an omitted config keeps the stored one":                      {web, setTo("a", wire.Paused), `{"state":"paused","config":{"command":["./web"],"n":1.0}}`},
		"a destroy keeps the config":                                  {web, setTo("a", wire.Destroyed), `{"state":"destroyed","config":{"command":["./web"],"n":1.0}}`},
		"a new config with the same state is a change":                {web, withConfig(setTo("a", wire.Up), `{"n":2}`), `{"state":"up","config":{"n":2}}`},
		"the same config is a no-op":                                  {web, withConfig(setTo("a", wire.Up), `{"command":["./web"],"n":1.0}`), ""},
		"an empty config removes the stored one":                      {web, withConfig(setTo("a", wire.Up), `{}`), `{"state":"up"}`},
		"removing an absent config is a no-op":                        {`{"state":"up"}`, withConfig(setTo("a", wire.Up), `{}`), ""},
		"create does not change an existing agent":                    {web, withConfig(createAs("a", wire.Paused), `{"n":2}`), ""},
		"create does not inherit a destroyed agent's config":          {`{"state":"destroyed","config":{"n":1}}`, createAs("a", wire.Up), `{"state":"up","replaces":7}`},
		"create over a destroyed agent sets its config":               {`{"state":"destroyed","config":{"n":1}}`, withConfig(createAs("a", wire.Up), `{"n":2}`), `{"state":"up","replaces":7,"config":{"n":2}}`},
		"unknown fields keep their position":                          {`{"x":[1, 2],"state":"up","y":1e2}`, withConfig(setTo("a", wire.Paused), `{"n":2}`), `{"x":[1, 2],"state":"paused","config":{"n":2},"y":1e2}`},
		"a duplicated config counts as absent":                        {`{"config":{"a":1},"state":"up","config":{"b":1}}`, withConfig(setTo("a", wire.Up), `{"n":2}`), `{"state":"up","config":{"n":2}}`},
		"a config that is not an object is kept until it is replaced": {`{"config":7,"state":"up"}`, setTo("a", wire.Paused), `{"config":7,"state":"paused"}`},
	} {
		record := func(agent string) string {
			if agent == "" {
				return `{"agents":{}}`
			}
			return `{"agents":{"a":` + agent + `}}`
		}
		got, changed, err := applyToCopy(mustDecode(t, record(c.before)), largeLimit, c.change)
		want := record(c.after)
		if c.after == "" {
			want = record(c.before)
		}
		if err != nil || changed != (c.after != "") || encodeString(got) != want {
			t.Errorf("%s: changed %t, %v\n got %s\nwant %s", name, changed, err, encodeString(got), want)
		}
		checkSize(t, got)
	}
}

func TestConfig_OverALimitIsTooLarge(t *testing.T) {
	r := newFixture()
	of := func(size int) wire.Config {
		return wire.Config(`{"a":"` + strings.Repeat("x", size-len(`{"a":""}`)) + `"}`)
	}
	if _, err := call(t, r.set, wire.Set{State: wire.Up, Config: of(wire.ConfigMax + 1)}, "h", "a"); err == nil || err.Code != wire.TooLarge {
		t.Errorf("8 KiB and a byte: %v", err)
	}
	if _, err := call(t, r.apply, wire.Apply{Agents: map[string]*wire.Agent{"a": {State: wire.Up, Config: of(wire.ConfigMax + 1)}}}, "h"); err == nil || err.Code != wire.TooLarge {
		t.Errorf("8 KiB and a byte, by apply: %v", err)
	}
	for i := range wire.ConfigsPerHive / wire.ConfigMax {
		if _, err := call(t, r.set, wire.Set{State: wire.Up, Config: " \n" + of(wire.ConfigMax) + "\t"}, "h", fmt.Sprint("a", i)); err != nil {
			t.Fatalf("8 KiB without whitespace, config %d: %v", i+1, err)
		}
	}
	before, _ := r.stored(t, "h")
	_, err := call(t, r.set, wire.Set{State: wire.Up, Config: `{"a":1}`}, "h", "more")
	if err == nil || err.Code != wire.TooLarge || err.Details["limit"] != wire.ConfigsPerHive {
		t.Errorf("past 64 KiB: %v", err)
	}
	if after, _ := r.stored(t, "h"); after != before {
		t.Error("a rejected config was stored")
	}
	if _, err := call(t, r.set, wire.Set{State: wire.Paused}, "h", "a0"); err != nil {
		t.Errorf("changing a hive at its limit: %v", err)
	}
	if _, err := call(t, r.set, wire.Set{State: wire.Up, Config: wire.NoConfig}, "h", "a0"); err != nil {
		t.Errorf("removing a config: %v", err)
	}
	if _, err := call(t, r.set, wire.Set{State: wire.Up, Config: `{"a":1}`}, "h", "more"); err != nil {
		t.Errorf("adding a config after the removal: %v", err)
	}
}

func TestStatus_InSyncOnlyWithTheConfigThatTheHiveReports(t *testing.T) {
	r := newFixture()
	config := wire.Config(`{"n":1}`)
	d, err := call(t, r.set, wire.Set{State: wire.Up, Config: config}, "h", "a")
	if err != nil {
		t.Fatal(err)
	}
	for hash, want := range map[string]bool{"": false, wire.Config(`{"n":2}`).Hash(): false, config.Hash(): true} {
		r.reportedLog.Put("h", []byte(encoded(t, wire.Report{WantedRevision: d.Revision, Agents: map[string]wire.ReportAgent{"a": {State: wire.Up, ConfigHash: hash}}})))
		if s, err := r.statusOf("h"); err != nil || s.InSync != want || s.Agents["a"].InSync != want {
			t.Errorf("hash %q: %+v, %v, want in sync: %t", hash, s, err, want)
		}
	}
}

// A status that is too large first loses the details that callers do not act on.
func TestStatus_DropsObservationsBeforeTruncatingErrors(t *testing.T) {
	s := wire.HiveStatus{Hive: "h", Agents: map[string]wire.AgentStatus{"a": {Wanted: wire.Up, Reported: wire.Up, Error: "exit status 1", Observed: &wire.Observed{Restarts: 7}}}}
	body, err := encodeStatus(s, len(encoded(t, s))-1)
	if err != nil || strings.Contains(string(body), "restarts") || !strings.Contains(string(body), "exit status 1") {
		t.Errorf("%s, %v", body, err)
	}
}

func TestStatus_IncludesReportedDetails(t *testing.T) {
	r := newFixture()
	r.mustSet(t, "h", "a", wire.Up)
	r.reportedLog.Put("h", []byte(`{"wanted_revision":1,"from_store":true,"problem":"another process reports as h","agents":{`+
		`"a":{"state":"up","error":"","observed_at":"2026-01-01T00:00:00Z","restarts":3,"since":"2026-01-01T00:00:00Z"},"b":{"state":"up"},"c":{"state":"offline"}}}`))
	reply, err := r.status(context.Background(), &runtime.Request[struct{}]{IDs: []string{"h"}})
	if err != nil {
		t.Fatal(err)
	}
	got := string(reply.(runtime.Appender).AppendJSON(nil))
	for _, want := range []string{
		`"from_store":true`, `"problem":"another process reports as h"`, `"undeclared":["b"]`,
		`"observed_at":"2026-01-01T00:00:00Z","restarts":3,"since":"2026-01-01T00:00:00Z"`,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("%s is not in %s", want, got)
		}
	}
}
