package declare

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"

	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

const webUp = `{"agents":{"web":{"state":"up"}}}`

func fleetOf(t *testing.T, o *fleetIndex, q wire.HiveQuery) wire.Fleet {
	t.Helper()
	reply, err := o.fleet(t.Context(), &spec.Request[wire.HiveQuery]{Body: q})
	if err != nil {
		t.Fatal(err)
	}
	return reply.(wire.Fleet)
}

// putReport stores a report for the hive's current revision. agents is the content of the report's
// "agents" object.
func (r *fixture) putReport(t testing.TB, hive, agents string) {
	_, revision := r.stored(t, hive)
	r.reportedLog.Put(hive, fmt.Appendf(nil, `{"wanted_revision":%d,"agents":{%s}}`, revision, agents))
}

func TestFleet_ListsEachKindOfProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, began := newFixture(), time.Now().UTC()
		at := func(s time.Duration) time.Time { return began.Add(s * time.Second) }
		const up = `"web":{"state":"up"}`
		for _, hive := range []string{"well", "silent", "never", "behind", "removed", "garbled", "twin"} {
			r.wantedLog.Put(hive, []byte(webUp))
		}
		r.wantedLog.Put("failing", []byte(`{"agents":{"a":{"state":"up"},"b":{"state":"up"},"c":{"state":"up"}}}`))
		time.Sleep(5 * time.Second)
		r.putReport(t, "silent", `"web":{"state":"offline"}`)
		r.wantedLog.Put("corrupt", []byte(`[]`))
		time.Sleep(35 * time.Second)
		r.putReport(t, "well", up)
		r.putReport(t, "behind", up)
		r.wantedLog.Put("behind", []byte(`{"agents":{"web":{"state":"paused"}}}`))
		r.wantedLog.Delete("removed", false)
		r.putReport(t, "removed", up)
		r.putReport(t, "failing", `"a":{"state":"up","since":"2000-01-01T00:00:01Z"},
			"b":{"state":"offline","since":"2000-01-01T00:00:20Z"},"c":{"state":"up","error":"exit 3","since":"2000-01-01T00:00:10Z"}`)
		r.reportedLog.Put("garbled", []byte(`{`))
		r.reportedLog.Put("twin", []byte(`{"wanted_revision":7,"problem":"two report","agents":{`+up+`}}`))
		none := []string{}
		const behind, undeclared = "the hive last reported on revision 4; its declaration is at revision 10", "the hive reports but has no declaration"
		want := wire.Fleet{Hives: 8, InSync: 1, Off: 5, Silent: 2, RunningUndeclared: 1, Worst: []wire.FleetLine{
			{Hive: "twin", Why: "off", Agents: none, Since: at(0), Error: "two report", Problem: "two report"},
			{Hive: "corrupt", Why: "off", Agents: none, Since: at(5), Error: "the hive's record in muster_wanted cannot be read", Code: wire.CorruptRecord},
			{
				Hive: "failing", Why: "off", Agents: []string{"b", "c"}, Since: at(10), Error: "b: b is offline and should be up; c: exit 3",
				ByAgent: map[string]string{"b": "b is offline and should be up", "c": "exit 3"},
			},
			{Hive: "behind", Why: "off", Agents: []string{"web"}, Since: at(40), Error: behind, ByAgent: map[string]string{"web": behind}},
			{Hive: "garbled", Why: "off", Agents: none, Since: at(40), Error: "the hive's record in muster_reported cannot be read", Code: wire.CorruptRecord},
			{Hive: "never", Why: "silent", Agents: none, Since: at(0), Error: "the hive has never reported"},
			{Hive: "silent", Why: "silent", Agents: none, Since: at(5)},
		}, Notices: []wire.FleetNotice{
			{Hive: "removed", Why: "running_undeclared", Agents: []string{"web"}, Warning: undeclared, ByAgent: map[string]string{"web": undeclared}},
		}}
		if d := cmp.Diff(want, fleetOf(t, r.newIndex(), wire.HiveQuery{})); d != "" {
			t.Fatalf("want -, got +\n%s", d)
		}
		for limit := 1; limit <= len(want.Worst); limit++ {
			var got []wire.FleetLine
			for q, more := (wire.HiveQuery{Limit: limit}), true; more; more = q.After != "" {
				page := fleetOf(t, r.newIndex(), q) // each from another replica
				if n := len(page.Worst) + len(page.Notices); n == 0 || n > limit || page.Hives != want.Hives {
					t.Fatalf("a page of at most %d: %+v", limit, page)
				}
				got, q.After = append(got, page.Worst...), page.Next
			}
			if d := cmp.Diff(want.Worst, got); d != "" {
				t.Errorf("in pages of %d:\n%s", limit, d)
			}
		}
	})
}

// A replica that cannot read the buckets reports the age of its data, and does not count hives as
// silent because of that age.
func TestFleet_ReplicasOfDifferentAges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture()
		r.wantedLog.Put("h1", []byte(webUp))
		r.putReport(t, "h1", `"web":{"state":"up"}`)
		early, late := r.newIndex(), r.newIndex()
		fleetOf(t, early, wire.HiveQuery{})
		time.Sleep(time.Minute)
		fleetOf(t, late, wire.HiveQuery{})
		r.reportedLog.Fault(func(string, string) error { return wire.Errorf(wire.Unavailable, "away") })
		time.Sleep(time.Second)
		if f := fleetOf(t, early, wire.HiveQuery{}); !f.Stale || f.AgeMS != 61_000 || f.InSync != 1 {
			t.Errorf("the first replica: %+v", f)
		}
		if f := fleetOf(t, late, wire.HiveQuery{}); !f.Stale || f.AgeMS != 1000 || f.Silent != 1 {
			t.Errorf("the second replica: %+v", f)
		}
		if n, err := early.stateGauge().Count(t.Context()); err == nil {
			t.Errorf("the gauge is %v", n)
		}
		if f, err := r.newIndex().fleet(t.Context(), &spec.Request[wire.HiveQuery]{}); wire.AsError(err).Code != wire.Unavailable {
			t.Errorf("a replica that never loaded the index: %+v, %v", f, err)
		}
		r.reportedLog.Fault(nil)
		if f := fleetOf(t, early, wire.HiveQuery{}); f.Stale || f.AgeMS != 0 || f.Silent != 1 {
			t.Errorf("afterwards: %+v", f)
		}
	})
}

func TestFleet_FitsAMessage(t *testing.T) {
	r := newFixture()
	var agents []string
	for i := range 12 {
		agents = append(agents, fmt.Sprintf(`"%064d":{"state":"up","error":"%s"}`, i, strings.Repeat(`\u0001ä`, 200)))
	}
	for i := range 30 {
		r.wantedLog.Put(fmt.Sprintf("%064d", i), []byte(`{"agents":{`+strings.Join(agents, ",")+`}}`))
		r.putReport(t, fmt.Sprintf("%064d", i), strings.Join(agents, ","))
	}
	const limit = 16 << 10
	f := fleetOf(t, newFleetIndex(Deps{Wanted: smallValueLog{r.wantedLog, limit}, Reported: r.reportedLog}), wire.HiveQuery{})
	if size, l := len(encoded(t, f)), f.Worst[0]; size > limit || f.Next == "" || len(l.Agents) != 10 || len(l.Error) > 200 || !utf8.ValidString(l.Error) {
		t.Errorf("%d bytes, next %q, first %+v", size, f.Next, l)
	}
}

func TestSelect(t *testing.T) {
	r, labels := newFixture(), store.NewMemory(wire.BucketLabels)
	all := newFleetIndex(Deps{Wanted: r.wantedLog, Reported: r.reportedLog, Labels: labels})
	for hive, l := range map[string]string{"a": `"zone":"b"`, "b": `"zone":"b","os":"x"`, "c": `"zone":"bb","ozone":"b"`, "undeclared": `"zone":"b"`} {
		labels.Put(hive, []byte(`{"labels":{`+l+`}}`))
	}
	for _, hive := range []string{"a", "b", "c", "d"} {
		r.wantedLog.Put(hive, []byte(webUp))
	}
	zone := map[string]string{"zone": "b"}
	for want, selected := range map[string]map[string]string{"a b c d": {}, "a b": zone, "b": {"zone": "b", "os": "x"}, "": {"os": "b"}} {
		q := wire.HiveQuery{Select: selected}
		if got, f := mustList(t, all, q), fleetOf(t, all, q); names(got) != want || f.Hives != len(got.Hives) {
			t.Errorf("%v: %q and %d hives, want %q", selected, names(got), f.Hives, want)
		}
	}
	labels.Delete("a", false)
	labels.Put("d", []byte(`[]`))
	q := wire.HiveQuery{Select: zone}
	if got, f := mustList(t, all, q), fleetOf(t, all, q); names(got) != "b d" || got.Hives[1].Error != wire.CorruptRecord || f.Worst[0].Code != wire.CorruptRecord {
		t.Errorf("with unreadable labels: %+v, %+v", got, f)
	}
	for field, q := range map[string]wire.HiveQuery{
		"select.a b": {Select: map[string]string{"a b": "c"}}, "select.a": {Select: map[string]string{"a": "*"}}, "limit": {Limit: 1001}, "after": {After: "off.x.h1"},
	} {
		_, ofList := all.list(t.Context(), &spec.Request[wire.HiveQuery]{Body: q})
		_, ofFleet := all.fleet(t.Context(), &spec.Request[wire.HiveQuery]{Body: q})
		for _, err := range []error{ofList, ofFleet} {
			if e, ok := errors.AsType[*wire.Error](err); !ok || e.Details["field"] != field {
				t.Errorf("%s: %v", field, err)
			}
		}
	}
}
