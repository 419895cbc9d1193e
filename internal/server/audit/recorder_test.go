package audit

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

// fixture is a Recorder on its own NATS server. The server's one account also holds the events.
type fixture struct {
	*Recorder
	t      *testing.T
	node   *natstest.Node
	logged bytes.Buffer // read it only after Close
}

// withRecorder runs test in fake time.
func withRecorder(t *testing.T, test func(t *testing.T, f *fixture)) {
	t.Helper()
	natstest.FakeTime(t, func(t *testing.T) {
		f := &fixture{t: t, node: natstest.StartOne(t)}
		var err error
		if f.Recorder, err = NewRecorder(natstest.Connect(t, f.node.URL()), 1, slog.New(slog.NewTextHandler(&f.logged, nil))); err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		test(t, f)
	})
}

func (f *fixture) record(c Class, user, target string) {
	f.Record(f.t.Context(), c, Entry{User: user, Action: "a", Target: target, Result: OK}, "")
}

// fill stores n entries, without the limits for each minute. Their targets are their numbers.
func (f *fixture) fill(c Class, n int, user func(i int) string, padding string) {
	f.t.Helper()
	entries := make([]Stored, n)
	for i := range entries {
		entries[i] = Stored{c, Entry{Time: time.Now().UTC(), User: user(i), Action: "a", Target: fmt.Sprint(i, padding), Result: OK}.truncated()}
	}
	for chunk := range slices.Chunk(entries, maxBatch) {
		if err := f.restoreChunk(f.t.Context(), chunk); err != nil {
			f.t.Fatal(err)
		}
	}
}

// read returns the matching entries of all sources, and what they say about discarded ones.
func (f *fixture) read(filter Filter) (entries []Entry, discarded string) {
	f.t.Helper()
	ask := func(q Query) (Page, error) {
		page, err := f.page(q)
		discarded += page.Discarded
		return page, err
	}
	all, err := ask(Query{})
	if err == nil {
		err = Merge(all.Sources, filter, ask, func(_ string, e Entry) error { entries = append(entries, e); return nil })
	}
	if err != nil {
		f.t.Fatal(err)
	}
	return entries, discarded
}

func targetsOf(entries []Entry) string {
	var targets []string
	for _, e := range entries {
		targets = append(targets, e.Target)
	}
	return strings.Join(targets, " ")
}

// expect waits until the matching entries have the given targets.
func (f *fixture) expect(filter Filter, want string) {
	f.t.Helper()
	natstest.Eventually(f.t, time.Minute, "the audit has the targets "+want, func() bool {
		entries, _ := f.read(filter)
		return targetsOf(entries) == want
	})
}

func TestRepeats(t *testing.T) {
	var r repeats
	now := time.Now()
	admitted := func(c Class, n int, user func(int) string) (entries []Entry) {
		for i := range n {
			if e, isNew := r.admit(c, Entry{User: user(i), Action: fmt.Sprint(c), Target: fmt.Sprint(i)}, now); isNew {
				entries = append(entries, e)
			}
		}
		return entries
	}
	alice, sources := func(int) string { return "operator.alice" }, func(i int) string { return fmt.Sprint("trigger:/", i) }
	for range 2 {
		if first, again := admitted(Read, 100, alice), admitted(Read, 100, alice); len(first) != 100 || len(again) != 0 {
			t.Errorf("%d reads, and %d repeats", len(first), len(again))
		}
		for name, user := range map[string]func(int) string{"operator.alice": alice, "trigger:*": sources} {
			got := admitted(Refusal, 100, user)
			if last := got[len(got)-1]; len(got) != maxRefusals+1 || last.Action != "audit.limit" || last.User != name {
				t.Errorf("%d refusals of %s, which end with %+v", len(got), name, last)
			}
		}
		now = now.Add(repeatWindow)
	}
	if admitted(Read, maxRemembered+1, alice); len(r.seen) > maxRemembered {
		t.Errorf("%d entries are remembered", len(r.seen))
	}
}

func TestRecorder_StoresEveryChangeButNoRetry(t *testing.T) {
	withRecorder(t, func(t *testing.T, f *fixture) {
		for range 2 {
			f.record(Change, "u", "twice")
			f.Record(t.Context(), Change, Entry{Action: "a", Target: "once"}, "id")
		}
		f.Record(t.Context(), Change, Entry{User: "another", Action: "a", Target: "once"}, "id")
		f.record(Change, "u", "x"+strings.Repeat("é", maxField))
		f.expect(Filter{}, "twice once twice once x"+strings.Repeat("é", maxField/2-1))
	})
}

func TestRecorder_AFloodOfRefusalsLeavesTheRest(t *testing.T) {
	tier.Slow(t)
	withRecorder(t, func(t *testing.T, f *fixture) {
		f.record(Change, "alice", "change")
		f.record(Read, "alice", "read")
		f.record(Refusal, "alice", "refusal")
		f.expect(Filter{}, "change read refusal")

		limit := int(streams[Refusal].perUser)
		f.fill(Refusal, limit+5, func(int) string { return "bob" }, "")
		f.fill(Refusal, limit+5, func(i int) string { return fmt.Sprint("trigger:/", i) }, "")
		if all, discarded := f.read(Filter{}); len(all) != 3+2*limit || all[3].Target != "5" || !strings.Contains(discarded, "a user that reached its limit") {
			t.Errorf("%d entries, of which the fourth is %+v; %q", len(all), all[3], discarded)
		}
		f.expect(Filter{User: "alice"}, "change read refusal")

		padding := strings.Repeat("\x01", maxField) // six bytes each in JSON
		f.fill(Refusal, int(streams[Refusal].bytes)/(10*maxField), func(i int) string { return fmt.Sprint(i, padding) }, padding)
		if s, err := f.js.Stream(t.Context(), streams[Refusal].name); err != nil || int64(s.CachedInfo().State.Bytes) > streams[Refusal].bytes {
			t.Errorf("the stream of refusals exceeds its limit: %v", err)
		}
		if own, discarded := f.read(Filter{User: "alice"}); targetsOf(own) != "change read" || !strings.Contains(discarded, "REFUSALS has discarded the entries before") {
			t.Errorf("after a flood by many users: %+v; %q", own, discarded)
		}
	})
}

func TestRecorder_KeepsEntriesInOrderThroughAnOutage(t *testing.T) {
	withRecorder(t, func(t *testing.T, f *fixture) {
		f.record(Change, "u", "1")
		f.node.DisableJetStream()
		for i := range 2 * maxPending { // more than their queue holds
			f.record(Refusal, fmt.Sprint(i), "")
		}
		for _, target := range []string{"2", "3", "4"} {
			f.record(Change, "u", target) // returns although the entry is not stored
		}
		f.node.EnableJetStream()
		f.expect(Filter{User: "u"}, "1 2 3 4")
		if f.Close(); strings.Contains(f.logged.String(), "user=u") || !strings.Contains(f.logged.String(), "too many entries") {
			t.Errorf("the log: %s", &f.logged)
		}
	})
}

func TestRecorder_LogsTheChangesThatItCannotStore(t *testing.T) {
	withRecorder(t, func(t *testing.T, f *fixture) {
		f.node.DisableJetStream()
		f.record(Change, "u", "first")
		f.record(Change, "u", "second")
		f.Close()
		f.record(Change, "u", "late")
		for _, target := range []string{"first", "second", "late"} {
			if !strings.Contains(f.logged.String(), "target="+target) {
				t.Errorf("the log lacks %s: %s", target, &f.logged)
			}
		}
	})
}

func TestRestore_ReplacesTheEntriesAndKeepsTheirTimes(t *testing.T) {
	withRecorder(t, func(t *testing.T, f *fixture) {
		f.record(Change, "u", "replaced")
		day := func(n int) time.Time { return time.Now().UTC().AddDate(0, 0, n) }
		var backup []Stored
		for i, c := range []Class{Refusal, Change, Read, Change} {
			backup = append(backup, Stored{c, Entry{Time: day(2*i - 9), Action: "a", Target: fmt.Sprint(i)}})
		}
		if err := f.Restore(t.Context(), backup); err != nil {
			t.Fatal(err)
		}
		f.expect(Filter{}, "0 1 2 3")
		f.expect(Filter{Since: day(-8), Until: day(-4)}, "1 2")
		if err := f.Restore(t.Context(), []Stored{{Class: 3}}); err == nil {
			t.Error("an unknown class is restored")
		}
	})
}

func TestRecorder_GetsPastAStuckID(t *testing.T) {
	withRecorder(t, func(t *testing.T, f *fixture) {
		// The subscriber stands in for a stream whose leader keeps the first id in process.
		nc, stuck, stored := natstest.Connect(t, f.node.URL()), "", make(chan struct{}, 10)
		_, err := nc.Subscribe(subject(Change, "*"), func(m *nats.Msg) {
			ack := `{"stream":"AUDIT","seq":1}`
			if id := m.Header.Get(nats.MsgIdHdr); stuck == "" || stuck == id {
				stuck, ack = id, `{"error":{"code":409,"err_code":10158}}`
			} else {
				stored <- struct{}{}
			}
			_ = m.Respond([]byte(ack)) // the count below shows a failure
		})
		if err := errors.Join(err, nc.Flush()); err != nil {
			t.Fatal(err)
		}

		f.record(Change, "alice", "first")
		f.record(Change, "alice", "second")
		time.Sleep(5 * time.Second)
		if len(stored) != 2 {
			t.Errorf("%d entries are stored", len(stored))
		}
	})
}
