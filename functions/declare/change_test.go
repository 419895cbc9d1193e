package declare

import (
	"slices"
	"testing"

	"muster/wire"
)

func TestApplyChanges(t *testing.T) {
	for name, c := range map[string]struct {
		before   string // "": the hive is not declared
		changes  []change
		after    string // "": unchanged
		rejected wire.Code
	}{
		"the first change creates the record": {
			"", []change{setTo("atlas", wire.Up)}, `{"agents":{"atlas":{"state":"up"}}}`, "",
		},
		"an agent is added to a record without agents": {
			`{}`, []change{setTo("atlas", wire.Up)}, `{"agents":{"atlas":{"state":"up"}}}`, "",
		},
		"setting an agent preserves the others": {
			`{"agents":{"a":{"state":"up"},"b":{"state":"paused"},"c":{"state":"destroyed"},"d":{"state":"offline"}}}`,
			[]change{setTo("e", wire.Up)},
			`{"agents":{"a":{"state":"up"},"b":{"state":"paused"},"c":{"state":"destroyed"},"d":{"state":"offline"},"e":{"state":"up"}}}`, "",
		},
		"setting an agent replaces only its entry": {
			`{"agents":{"a":{"state":"up"},"b":{"state":"up"},"c":{"state":"up"}}}`,
			[]change{setTo("b", wire.Paused)},
			`{"agents":{"a":{"state":"up"},"b":{"state":"paused"},"c":{"state":"up"}}}`, "",
		},
		"setting the current state is a no-op": {
			`{"agents":{"a":{"state":"up"}}}`, []change{setTo("a", wire.Up)}, "", "",
		},
		"names differ by case": {
			`{"agents":{"Atlas":{"state":"up"}}}`, []change{setTo("atlas", wire.Paused)},
			`{"agents":{"Atlas":{"state":"up"},"atlas":{"state":"paused"}}}`, "",
		},
		"destroyed to up is rejected": {
			`{"agents":{"a":{"state":"destroyed"}}}`, []change{setTo("a", wire.Up)}, "", wire.AgentDestroyed,
		},
		"destroyed to offline is rejected": {
			`{"agents":{"a":{"state":"destroyed"}}}`, []change{setTo("a", wire.Offline)}, "", wire.AgentDestroyed,
		},
		"destroyed to paused is rejected": {
			`{"agents":{"a":{"state":"destroyed"}}}`, []change{setTo("a", wire.Paused)}, "", wire.AgentDestroyed,
		},
		"destroyed to destroyed is a no-op": {
			`{"agents":{"a":{"state":"destroyed"}}}`, []change{setTo("a", wire.Destroyed)}, "", "",
		},
		"a destroyed agent does not block another": {
			`{"agents":{"a":{"state":"destroyed"},"b":{"state":"up"}}}`, []change{setTo("b", wire.Paused)},
			`{"agents":{"a":{"state":"destroyed"},"b":{"state":"paused"}}}`, "",
		},
		"a new agent may be destroyed at once": {
			"", []change{setTo("a", wire.Destroyed)}, `{"agents":{"a":{"state":"destroyed"}}}`, "",
		},
		"create reuses a destroyed name": {
			`{"agents":{"a":{"state":"destroyed"}}}`, []change{createAs("a", wire.Paused)},
			`{"agents":{"a":{"state":"paused","replaces":7}}}`, "",
		},
		"create over a recreated agent": {
			`{"agents":{"a":{"replaces":3,"state":"destroyed","x":1}}}`, []change{createAs("a", wire.Up)},
			`{"agents":{"a":{"replaces":7,"state":"up","x":1}}}`, "",
		},
		"create over a manually written entry": {
			`{"agents":{"a":{ "state" : "destroyed", "replaces" : "me" }}}`, []change{createAs("a", wire.Up)},
			`{"agents":{"a":{ "state" : "up", "replaces" : 7 }}}`, "",
		},
		"a state change preserves replaces": {
			`{"agents":{"a":{"state":"up","replaces":3}}}`, []change{setTo("a", wire.Destroyed)},
			`{"agents":{"a":{"state":"destroyed","replaces":3}}}`, "",
		},
		"create touches no other destroyed agent": {
			`{"agents":{"a":{"state":"destroyed"},"b":{"state":"destroyed"},"c":{"state":"destroyed"}}}`,
			[]change{createAs("b", wire.Up)},
			`{"agents":{"a":{"state":"destroyed"},"b":{"state":"up","replaces":7},"c":{"state":"destroyed"}}}`, "",
		},
		"create leaves an agent that is not destroyed exactly as it was": {
			`{"agents":{"a":{ "state" : "up", "cpu":2 }}}`, []change{createAs("a", wire.Paused)}, "", "",
		},
		"create does not destroy an existing agent": {
			`{"agents":{"a":{"state":"up"}}}`, []change{createAs("a", wire.Destroyed)}, "", "",
		},
		"create preserves the other agents": {
			`{"agents":{"a":{"state":"up"},"c":{"state":"destroyed","x":1}},"note":1e2}`, []change{createAs("b", wire.Up)},
			`{"agents":{"a":{"state":"up"},"b":{"state":"up"},"c":{"state":"destroyed","x":1}},"note":1e2}`, "",
		},
		"create rejects an unreadable agent": {
			`{"agents":{"a":{"state":"banana"}}}`, []change{createAs("a", wire.Up)}, "", wire.CorruptRecord,
		},
		"an agent with an unknown state is not overwritten": {
			`{"agents":{"a":{"state":"banana"}}}`, []change{setTo("a", wire.Up)}, "", wire.CorruptRecord,
		},
		"an agent with an unknown state is not destroyed": {
			`{"agents":{"a":{"state":"banana"}}}`, []change{setTo("a", wire.Destroyed)}, "", wire.CorruptRecord,
		},
		"an agent with an unknown state does not block another": {
			`{"agents":{"a":{"state":"banana","x":[1, 2]},"b":{"state":"up"}}}`, []change{setTo("b", wire.Paused), createAs("c", wire.Up)},
			`{"agents":{"a":{"state":"banana","x":[1, 2]},"b":{"state":"paused"},"c":{"state":"up"}}}`, "",
		},
		"a batch adds and changes agents": {
			`{"agents":{"b":{"state":"up"},"d":{"state":"up"}}}`,
			[]change{setTo("a", wire.Up), setTo("b", wire.Offline), setTo("c", wire.Paused), setTo("d", wire.Up), setTo("e", wire.Destroyed)},
			`{"agents":{"a":{"state":"up"},"b":{"state":"offline"},"c":{"state":"paused"},"d":{"state":"up"},"e":{"state":"destroyed"}}}`, "",
		},
		"a batch of current states is a no-op": {
			`{"agents":{"a":{"state":"up"},"b":{"state":"destroyed"}}}`, []change{setTo("a", wire.Up), setTo("b", wire.Destroyed)}, "", "",
		},
		"an empty batch is a no-op":        {`{"agents":{"a":{"state":"up"}}}`, nil, "", ""},
		"an empty batch creates no record": {"", nil, "", ""},
		"one destroyed agent fails the whole batch": {
			`{"agents":{"b":{"state":"up"},"c":{"state":"destroyed"}}}`,
			[]change{setTo("a", wire.Up), setTo("b", wire.Paused), setTo("c", wire.Up), setTo("d", wire.Up)}, "", wire.AgentDestroyed,
		},
		"one unreadable agent fails the whole batch": {
			`{"agents":{"b":{"state":"up"},"c":7}}`,
			[]change{setTo("a", wire.Up), setTo("b", wire.Paused), setTo("c", wire.Up)}, "", wire.CorruptRecord,
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := mustDecode(t, c.before)
			base := encodeString(d)
			got, changed, err := applyToCopy(d, largeLimit, c.changes...)
			var code wire.Code
			if err != nil {
				code = wire.AsError(err).Code
			}
			if code != c.rejected || changed != (c.after != "") {
				t.Fatalf("changed %v, error %v; want changed %v, code %q", changed, err, c.after != "", c.rejected)
			}
			want := c.after
			if want == "" {
				want = base
			}
			if encodeString(got) != want {
				t.Errorf("record\n got %s\nwant %s", encodeString(got), want)
			}
			if encodeString(d) != base {
				t.Errorf("the shared document was modified: %s", encodeString(d))
			}
			if again, changed, err := applyToCopy(got, largeLimit, c.changes...); err == nil && c.rejected == "" && (changed || encodeString(again) != want) {
				t.Errorf("repeating the changes gives %s", encodeString(again))
			}
		})
	}
}

// Both set and create are checked from every state, and from an absent agent, to every state.
func TestApplyChanges_EveryTransition(t *testing.T) {
	for _, fresh := range []bool{false, true} {
		for _, from := range append(wire.States(), "") {
			for _, to := range wire.States() {
				before := `{"agents":{"m":{"state":"up"}}}`
				if from != "" {
					before = `{"agents":{"a":{"state":"` + string(from) + `"},"m":{"state":"up"}}}`
				}
				want, rejected := to, false
				switch {
				case from == "":
				case fresh && from != wire.Destroyed:
					want = from
				case !fresh && from == wire.Destroyed && to != wire.Destroyed:
					want, rejected = from, true
				}
				got, changed, err := applyToCopy(mustDecode(t, before), largeLimit, change{agent: "a", state: to, isCreate: fresh})
				if (err != nil) != rejected || rejected && wire.AsError(err).Code != wire.AgentDestroyed {
					t.Errorf("create %v, %q to %s: %v", fresh, from, to, err)
				}
				if changed != (want != from) || agentStates(got) != "a:"+string(want)+" m:up" {
					t.Errorf("create %v, %q to %s: %s, changed %v, want a:%s", fresh, from, to, agentStates(got), changed, want)
				}
			}
		}
	}
}

func TestApplyChanges_ErrorNamesTheAgent(t *testing.T) {
	d := mustDecode(t, `{"agents":{"gone":{"state":"destroyed"},"odd":{"state":"banana"}}}`)
	for _, c := range []struct {
		agent string
		code  wire.Code
	}{{"gone", wire.AgentDestroyed}, {"odd", wire.CorruptRecord}} {
		_, _, err := applyToCopy(d, largeLimit, setTo("first", wire.Up), setTo(c.agent, wire.Up))
		if e := wire.AsError(err); e.Code != c.code || e.Details["agent"] != c.agent {
			t.Errorf("%s: %v, details %v", c.agent, e, e.Details)
		}
	}
}

// A rejected change must leave the document unmodified, because the rest of its batch uses it.
func TestApplyChanges_RejectionLeavesTheDocumentUnmodified(t *testing.T) {
	d := codec.Clone(mustDecode(t, `{"agents":{"a":{"state":"up"},"b":{"state":"destroyed"},"c":{"state":"paused","x":1}},"y":2}`))
	size, room, count, base := d.size, d.headroom, len(d.agents), encodeString(d)
	for name, changes := range map[string][]change{
		"destroyed": {setTo("0", wire.Up), setTo("a", wire.Destroyed), setTo("b", wire.Up)},
		"too large": {setTo("0", wire.Up), setTo("a", wire.Destroyed)},
	} {
		limit := largeLimit
		if name == "too large" {
			limit = 10
		}
		if changed, err := applyChanges(d, baseRevision, changes, limit); changed || err == nil {
			t.Fatalf("%s: changed %v, %v", name, changed, err)
		}
		if d.size != size || d.headroom != room || len(d.agents) != count || encodeString(d) != base {
			t.Errorf("%s: the document was modified", name)
		}
	}
}

func TestStateHeadroom_CoversADestroy(t *testing.T) {
	for _, s := range wire.States() {
		if stateHeadroom(s) < 0 || stateHeadroom(s) != len(longestState)-len(s) {
			t.Errorf("an agent that is %s has a headroom of %d", s, stateHeadroom(s))
		}
	}
	if !slices.Contains(wire.States(), longestState) || stateHeadroom(wire.Destroyed) != 0 {
		t.Errorf("the longest state is %q, but the headroom is reserved for destroying", longestState)
	}
}
