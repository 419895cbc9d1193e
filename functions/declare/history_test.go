package declare

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// callBlocking calls a handler that returns its reply, and decodes the reply as Out.
func callBlocking[Out, In any](t testing.TB, h func(context.Context, *runtime.Request[In]) (any, error), body In, ids ...string) (out Out, _ *wire.Error) {
	t.Helper()
	result, err := h(context.Background(), &runtime.Request[In]{IDs: ids, Body: body})
	if err != nil {
		return out, wire.AsError(err)
	}
	b := result.(runtime.Appender).AppendJSON(nil)
	if err := json.Unmarshal(b, &out); err != nil {
		t.Fatalf("reply %s: %v", b, err)
	}
	return out, nil
}

// historyLines returns one page of history, with a compact line per entry: the revision, user,
// request ids, changes and error code.
func (r *fixture) historyLines(t testing.TB, hive string, q wire.HistoryQuery) (lines []string, h wire.History) {
	t.Helper()
	h, err := callBlocking[wire.History](t, r.history, q, hive)
	if err != nil {
		t.Fatalf("history of %s: %v", hive, err)
	}
	for _, l := range h.Changes {
		b, err := json.Marshal(l.Agents)
		if err != nil {
			t.Fatal(err)
		}
		text := strings.NewReplacer(`"state":`, "", `"`, "", `,config:{}`, "").Replace(string(b))
		lines = append(lines, strings.Join(strings.Fields(fmt.Sprint(l.Revision, " ", l.By, " ", strings.Join(l.RequestIDs, ","), text, l.Error)), " "))
	}
	return lines, h
}

// setAs sets an agent's state on behalf of user, and returns the resulting revision.
func (r *fixture) setAs(t testing.TB, user, hive, agent string, s wire.State) uint64 {
	t.Helper()
	d, err := awaitReply(t, startRequest(t, r.set, &runtime.Request[wire.Set]{IDs: []string{hive, agent}, Body: wire.Set{State: s}, Origin: store.Origin{By: user, RequestID: "id-" + user}}))
	if err != nil {
		t.Fatal(err)
	}
	return d.Revision
}

func expectLines(t *testing.T, got []string, want ...string) {
	t.Helper()
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestHistory_ListsChangesWithTheirAuthors(t *testing.T) {
	r := newFixture()
	r.setAs(t, "alice", "h", "web", wire.Up)
	r.setAs(t, "alice", "other", "web", wire.Up)
	r.setAs(t, "bob", "h", "db", wire.Up)
	r.setAs(t, "trigger:/ci ü", "h", "web", wire.Paused)
	r.wantedLog.Put("h", []byte(`{"agents":{"web":{"state":"paused","config":{"n":1.0}}}}`))
	r.wantedLog.Put("h", []byte(`{"agents":`))
	r.wantedLog.Put("h", []byte(`{"agents":{"web":{"state":"up"}}}`))
	r.wantedLog.Delete("h", false)
	all := []string{
		"8 {web:{from:{up},to:null}}",
		"7 {}CorruptRecord",
		"6 {}CorruptRecord",
		"5 {db:{from:{up},to:null},web:{from:{paused},to:{paused,config:{n:1.0}}}}",
		"4 trigger:/ci ü id-trigger:/ci ü{web:{from:{up},to:{paused}}}",
		"3 bob id-bob{db:{from:null,to:{up}}}",
		"1 alice id-alice{web:{from:null,to:{up}}}",
	}
	lines, h := r.historyLines(t, "h", wire.HistoryQuery{})
	expectLines(t, lines, all...)
	if h.Next != 0 || !h.Complete || !h.Changes[0].Removed || h.Changes[1].Removed || h.Changes[0].Time.IsZero() {
		t.Errorf("%+v", h)
	}
	lines, _ = r.historyLines(t, "h", wire.HistoryQuery{Agent: "db"})
	expectLines(t, lines, all[1], all[2], "5 {db:{from:{up},to:null}}", all[5])
	var pages []string
	for q := (wire.HistoryQuery{Limit: 2}); ; {
		lines, h := r.historyLines(t, "h", q)
		pages = append(pages, lines...)
		if q.Before = h.Next; h.Next == 0 {
			break
		}
	}
	expectLines(t, pages, all...)
	for _, before := range []uint64{6, 99, 1} { // the cursor need not be a revision of this hive
		lines, _ = r.historyLines(t, "h", wire.HistoryQuery{Before: before})
		expectLines(t, lines, all[map[uint64]int{6: 3, 99: 0, 1: 7}[before]:]...)
	}
	for _, q := range []wire.HistoryQuery{{Limit: -1}, {Limit: 257}, {Agent: "a.b"}} {
		if _, err := callBlocking[wire.History](t, r.history, q, "h"); err == nil || err.Code != wire.InvalidRequest {
			t.Errorf("%+v: %v", q, err)
		}
	}
	if _, err := callBlocking[wire.History](t, r.history, wire.HistoryQuery{}, "nowhere"); err == nil || err.Code != wire.HiveNotDeclared {
		t.Errorf("history of an undeclared hive: %v", err)
	}
}

// The history is marked incomplete if revisions were discarded, and omits a revision whose
// predecessor is gone.
func TestHistory_CoversTheStoredRevisions(t *testing.T) {
	for _, byHand := range []bool{false, true} {
		r := newFixture()
		for i := range 300 {
			s := []wire.State{wire.Up, wire.Paused}[i%2]
			if byHand {
				r.wantedLog.Put("h", []byte(`{"agents":{"web":{"state":"`+string(s)+`"}}}`))
			} else {
				r.setAs(t, "alice", "h", "web", s)
			}
		}
		lines, h := r.historyLines(t, "h", wire.HistoryQuery{Limit: 255})
		if len(lines) != 255 || h.Complete || h.Next != 0 || h.Changes[254].Revision != 46 || h.Changes[254].Agents["web"].From == nil {
			t.Errorf("by hand %t: %d changes, complete %t, next %d, the last is %+v", byHand, len(lines), h.Complete, h.Next, h.Changes[len(lines)-1])
		}
		if lines, h = r.historyLines(t, "h", wire.HistoryQuery{}); len(lines) != wire.HistoryDefault || h.Complete || h.Next != 281 {
			t.Errorf("by hand %t: the first page has %d changes, complete %t, next %d", byHand, len(lines), h.Complete, h.Next)
		}
	}
	r := newFixture()
	r.setAs(t, "alice", "h", "web", wire.Up)
	r.wantedLog.Delete("h", true)
	r.setAs(t, "bob", "h", "web", wire.Up)
	lines, h := r.historyLines(t, "h", wire.HistoryQuery{})
	if expectLines(t, lines, "3 bob id-bob{web:{from:null,to:{up}}}"); h.Complete {
		t.Error("the purge discarded no revision")
	}
}

// A page fits in one message. A change that is too large by itself is listed without its agents.
func TestHistory_FitsAMessage(t *testing.T) {
	r := newFixture()
	big := func(state string) []byte {
		agents := map[string]json.RawMessage{}
		for i := range 9000 {
			agents[fmt.Sprintf("agent-with-a-long-name-%d", i)] = json.RawMessage(`{"state":"` + state + `","x":"` + strings.Repeat("x", 40) + `"}`)
		}
		b, err := json.Marshal(map[string]any{"agents": agents})
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	r.wantedLog.Put("h", big("up"))
	r.wantedLog.Put("h", big("paused"))
	r.setAs(t, "bob", "h", "web", wire.Up)
	q, revisions := wire.HistoryQuery{}, ""
	for range 5 {
		_, h := r.historyLines(t, "h", q)
		for _, c := range h.Changes {
			revisions += fmt.Sprint(c.Revision, c.Error, " ")
		}
		if q.Before = h.Next; q.Before == 0 {
			break
		}
		revisions += "| "
	}
	if revisions != "3 | 2TooLarge 1 " {
		t.Errorf("pages %s", revisions)
	}
}
