package declare

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// runCommand executes one command on hive h, such as "set web up", "create web up {…}", "put
// {…}", "remove" or "undo {…}". It returns a summary of the reply or error.
func (r *fixture) runCommand(t testing.TB, line string) string {
	t.Helper()
	var err *wire.Error
	var done wire.Undone
	switch w := append(strings.Fields(line), ""); w[0] {
	case "set", "create":
		h := map[string]handler[wire.Set]{"set": r.set, "create": r.create}[w[0]]
		done.Declaration, err = awaitReply(t, startRequest(t, h, &runtime.Request[wire.Set]{
			IDs: []string{"h", w[1]}, Body: wire.Set{State: wire.State(w[2]), Config: wire.Config(w[3])}, Origin: store.Origin{By: "bob"},
		}))
	case "apply":
		var body wire.Apply
		if err := json.Unmarshal([]byte(w[1]), &body.Agents); err != nil {
			t.Fatal(err)
		}
		done.Declaration, err = call(t, r.apply, body, "h")
	case "put":
		r.wantedLog.Put("h", []byte(`{"agents":`+w[1]+`}`))
	case "report":
		r.putReport(t, "h", w[1])
	case "prune":
		return r.pruneAs(t, "", wire.Prune{})
	case "elsewhere":
		r.mustSet(t, "other", "a", wire.Up)
	case "remove":
		_, err = r.removeAs("", true)
	case "undo":
		var body wire.Undo
		if err := json.Unmarshal([]byte(w[1]), &body); err != nil {
			t.Fatal(err)
		}
		done, err = callBlocking[wire.Undone](t, r.undo, body, "h")
	}
	if err != nil {
		return strings.TrimSuffix(string(err.Code)+" "+compactString(t, err.Details["agents"]), " null")
	}
	return strings.TrimSuffix(fmt.Sprint(done.Changed, " ", compactString(t, done.Agents), " ", done.Left), " []")
}

// script runs semicolon-separated commands with runCommand, and returns the outcome of the last.
func (r *fixture) script(t testing.TB, lines string) (outcome string) {
	t.Helper()
	for line := range strings.SplitSeq(lines, ";") {
		outcome = r.runCommand(t, line)
	}
	return outcome
}

// compactString returns the JSON of v without quotes and "state" keys.
func compactString(t testing.TB, v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return strings.NewReplacer(`"state":`, "", `"`, "").Replace(string(b))
}

func TestUndo(t *testing.T) {
	for _, c := range []struct{ name, before, undo, want string }{
		{"newer changes are kept", `set a up {"v":1}; set a paused {"v":2}; set b up`, `{"revision":2}`, "true {a:{up,config:{v:1}},b:{up}}"},
		{"changed since", `set a up; set a paused; set a offline`, `{"revision":2}`, "Overtaken {a:{revision:3,by:bob}}"},
		{"changed since, and back", `set a up; set a paused; set a offline; set a paused`, `{"revision":2}`, "Overtaken {a:{revision:4,by:bob}}"},
		{"repeated", `set a up; set a paused; undo {"revision":2}`, `{"revision":2}`, "false {a:{up}}"},
		{"an undo", `set a up; set a paused; undo {"revision":2}`, `{"revision":3}`, "true {a:{paused}}"},
		{"a new agent", `set a up {"v":1}`, `{"revision":1}`, "true {a:{offline,config:{v:1}}}"},
		{"a create over a destroyed one", `set a destroyed; create a up`, `{"revision":2}`, "true {a:{offline}}"},
		{"a destroy", `set a up; set a destroyed`, `{"revision":2}`, "AgentDestroyed"},
		{"destroy and create in one write", `set a up {"v":1}; put {"a":{"state":"up","replaces":1}}`, `{"revision":2}`, "true {a:{offline}}"},
		{"some agents of a manual write", `set a up; put {"a":{"state":"paused"},"b":{"state":"up"}}; set b paused`, `{"revision":2,"agents":["a"]}`, "true {a:{up},b:{paused}}"},
		{"an agent dropped by hand", `set a up; put {}`, `{"revision":2}`, "true {a:{up}}"},
		{"a removal", `set a up {"v":1}; set b destroyed; remove; set c up`, `{"revision":3}`, "true {a:{offline,config:{v:1}},b:{destroyed},c:{up}}"},
		{"removed since", `set a up; set a paused; remove`, `{"revision":2}`, "Overtaken {a:{revision:3,by:}}"},
		{"a dry run", `set a up; set a paused`, `{"revision":2,"dry_run":true}`, "true {a:{up}}"},
		{"another hive's", `elsewhere; set a up`, `{"revision":1}`, "RevisionNotFound"},
		{"a future revision", `set a up`, `{"revision":2}`, "RevisionNotFound"},
		{"the oldest stored revision", strings.Repeat("set a up; set a paused; ", 128) + "set a up", `{"revision":2}`, "RevisionNotFound"},
		{"an unreadable record", `set a up; set a paused; put [`, `{"revision":2}`, "CorruptRecord"},
		{"an unreadable agent", `set a up; put {"a":{"state":"odd"}}`, `{"revision":2}`, "CorruptRecord"},
		{"across an unreadable revision", `set a up; set a paused; put [; put {"a":{"state":"paused"}}`, `{"revision":2}`, "true {a:{up}}"},
		{"to a revision", `set a up; set b up; set c up; set a paused; set b destroyed; set c destroyed; create c paused; set d up`,
			`{"to_revision":3,"if_revision":8}`, "true {a:{up},b:{destroyed},c:{paused},d:{offline}} [b c]"},
		{"to before a removal", `set a up; set b up; set b destroyed; remove`, `{"to_revision":2,"if_revision":0}`, "true {a:{offline}} [b]"},
		{"to before a create and a removal", `set a destroyed; create a up {"v":1}; remove`, `{"to_revision":1,"if_revision":0}`, "true {a:{offline,config:{v:1}}}"},
		{"to a revision, with an outdated if_revision", `set a up; set a paused`, `{"to_revision":1,"if_revision":1}`, "RevisionMismatch"},
		{"to a revision, without if_revision", `set a up`, `{"to_revision":1}`, "InvalidRequest"},
		{"no revision", `set a up`, `{}`, "InvalidRequest"},
		{"an empty list of agents", `set a up`, `{"revision":1,"agents":[]}`, "InvalidRequest"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newFixture()
			for line := range strings.SplitSeq(c.before, ";") {
				r.runCommand(t, line)
			}
			_, before := r.stored(t, "h")
			if got := r.runCommand(t, "undo "+c.undo); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
			writes := strings.HasPrefix(c.want, "true") && !strings.Contains(c.undo, "dry_run")
			if _, after := r.stored(t, "h"); writes != (after != before) {
				t.Errorf("revision %d became %d", before, after)
			}
		})
	}
}

// After any history, undoing the latest change restores the former agents byte for byte, unless
// that change was a create, a destroy or a removal. Undo never modifies an agent that was changed
// later, never revives a destroyed agent, and never destroys one.
func TestUndo_Properties(t *testing.T) {
	property.Check(t, func(rt *rapid.T) {
		r, past := newFixture(), []*document{codec.New()} // by revision
		pick := func(of ...string) string { return rapid.SampledFrom(of).Draw(rt, "of") }
		for range 30 {
			last := len(past) - 1
			named := max(last-rapid.IntRange(0, last).Draw(rt, "back"), 1)
			line := pick("set", "undo", "create", "set", "rewind", "remove", "prune")
			kind := line
			switch kind {
			case "set", "create":
				line += " " + pick("a", "b", "c") + " " + pick("up", "paused", "destroyed", "offline") + " " + pick("", "{}", `{"n":1.0}`, `{"n":null}`)
			case "undo":
				line = fmt.Sprintf(`undo {"revision":%d}`, named)
			case "prune":
				r.putReport(t, "h", `"a":{"state":"destroyed"},"b":{"state":"destroyed"}`)
			case "rewind":
				line = fmt.Sprintf(`undo {"to_revision":%d,"if_revision":%d}`, named, last)
			}
			summary := r.runCommand(t, line)
			record, revision := r.stored(t, "h")
			now := mustDecode(t, record)
			if kind == "undo" && named == last && !slices.ContainsFunc(diffAgents(past[last-1], past[last]), func(d agentDiff) bool {
				return d.from == nil || d.to == nil || isDestroyed(d.from) != isDestroyed(d.to)
			}) && encodeString(now) != encodeString(past[last-1]) {
				rt.Fatalf("%s: %s; before it was %s", line, summary, encodeString(past[last-1]))
			}
			for _, d := range diffAgents(past[last], now) {
				if !strings.HasPrefix(line, "undo") {
					break
				}
				var was *agent // its last declared value
				for at := last; at >= 0 && was == nil; at-- {
					was = past[at].agent(d.name)
				}
				if d.to == nil || isDestroyed(was) != isDestroyed(d.to) {
					rt.Fatalf("%s revives, destroys or drops %s: %s", line, d.name, summary)
				}
				for at := named; kind == "undo" && at < last; at++ {
					if len(filterDiffs(diffAgents(past[at], past[at+1]), d.name)) > 0 {
						rt.Fatalf("%s touches %s, which revision %d has changed", line, d.name, at+1)
					}
				}
			}
			if int(revision) > last {
				past = append(past, now)
			}
		}
	})
}

// An agent may have replaced a destroyed one, and been declared again after its hive was removed.
// Rewinding to before the removal must not make the hive replace it again.
func TestUndo_ReplacesNoAgent(t *testing.T) {
	r := newFixture()
	for _, line := range []string{"set a destroyed ", "create a up ", "remove", "set a paused ", `undo {"to_revision":2,"if_revision":4}`} {
		r.runCommand(t, line)
	}
	record, _ := r.stored(t, "h")
	if got := encodeString(mustDecode(t, record)); got != `{"agents":{"a":{"state":"up"}}}` {
		t.Error(got)
	}
}

func (r *fixture) removeAs(id string, force bool) (wire.HiveRemoved, *wire.Error) {
	request := &runtime.Request[wire.RemoveHive]{IDs: []string{"h"}, Body: wire.RemoveHive{Confirm: "h", Force: force}}
	if id != "" {
		request.Origin = store.Origin{RequestID: id, MemoKey: wire.IdempotencyKey("remove", request.IDs, id), Digest: "0"}
	}
	done, err := r.remove(context.Background(), request)
	if err != nil {
		return wire.HiveRemoved{}, wire.AsError(err)
	}
	return done.(wire.HiveRemoved), nil
}
