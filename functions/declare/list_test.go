package declare

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

func (r *fixture) newIndex() *fleetIndex {
	return newFleetIndex(Deps{Wanted: r.wantedLog, Reported: r.reportedLog, Now: r.now})
}

func (r *fixture) listPage(t *testing.T, p wire.HiveQuery) wire.Hives {
	t.Helper()
	return mustList(t, r.newIndex(), p)
}

func mustList(t *testing.T, fi *fleetIndex, p wire.HiveQuery) wire.Hives {
	t.Helper()
	reply, err := fi.list(context.Background(), &runtime.Request[wire.HiveQuery]{Body: p})
	if err != nil {
		t.Fatalf("list %+v: %v", p, err)
	}
	return reply.(wire.Hives)
}

func names(h wire.Hives) string {
	var out []string
	for _, l := range h.Hives {
		out = append(out, l.Hive)
	}
	return strings.Join(out, " ")
}

func TestList_Pages(t *testing.T) {
	r := newFixture()
	for _, hive := range []string{"c", "a", "e", "B", "d"} {
		r.mustSet(t, hive, "x", wire.Up)
	}
	for name, c := range map[string]struct {
		page        wire.HiveQuery
		hives, next string
	}{
		"all, in byte order":           {wire.HiveQuery{}, "B a c d e", ""},
		"the first two":                {wire.HiveQuery{Limit: 2}, "B a", "a"},
		"the next two":                 {wire.HiveQuery{After: "a", Limit: 2}, "c d", "d"},
		"the last one":                 {wire.HiveQuery{After: "d", Limit: 2}, "e", ""},
		"exactly as many as there are": {wire.HiveQuery{Limit: 5}, "B a c d e", ""},
		"one less":                     {wire.HiveQuery{Limit: 4}, "B a c d", "d"},
		"after the last":               {wire.HiveQuery{After: "e"}, "", ""},
		"after all hives":              {wire.HiveQuery{After: "zz"}, "", ""},
		"after an unknown hive":        {wire.HiveQuery{After: "b", Limit: 1}, "c", "c"},
		"limit 0 is the default":       {wire.HiveQuery{Limit: 0}, "B a c d e", ""},
		"limit 1":                      {wire.HiveQuery{Limit: 1}, "B", "B"},
		"limit 1000":                   {wire.HiveQuery{Limit: 1000}, "B a c d e", ""},
	} {
		if got := r.listPage(t, c.page); names(got) != c.hives || got.Next != c.next {
			t.Errorf("%s: %q, next %q; want %q, next %q", name, names(got), got.Next, c.hives, c.next)
		}
	}
}

func TestList_RejectsInvalidPages(t *testing.T) {
	r := newFixture()
	for name, c := range map[string]struct {
		page  wire.HiveQuery
		field string
	}{
		"limit below 1":               {wire.HiveQuery{Limit: -1}, "limit"},
		"very negative limit":         {wire.HiveQuery{Limit: -1 << 62}, "limit"},
		"limit above 1000":            {wire.HiveQuery{Limit: 1001}, "limit"},
		"after is an invalid name":    {wire.HiveQuery{After: "a b"}, "after"},
		"after is a pattern":          {wire.HiveQuery{After: ">"}, "after"},
		"after is an idempotency key": {wire.HiveQuery{After: "_req"}, "after"},
		"after is too long":           {wire.HiveQuery{After: strings.Repeat("a", 65)}, "after"},
	} {
		_, err := r.newIndex().list(context.Background(), &runtime.Request[wire.HiveQuery]{Body: c.page})
		e, ok := errors.AsType[*wire.Error](err)
		if !ok || e.Code != wire.InvalidRequest || e.Details["field"] != c.field {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestList_EmptyFleet(t *testing.T) {
	got := newFixture().listPage(t, wire.HiveQuery{})
	if got.Hives == nil || len(got.Hives) != 0 || got.Next != "" {
		t.Errorf("%+v, want an empty array", got)
	}
}

func TestList_Entries(t *testing.T) {
	r := newFixture()
	r.mustSet(t, "a", "x", wire.Up)
	r.mustSet(t, "a", "y", wire.Destroyed)
	r.wantedLog.Put("bad", []byte(`[]`))
	r.wantedLog.Put("c", []byte(`{"agents":{"x":{"state":"banana"}}}`))
	r.wantedLog.Put("d", []byte(`{}`))
	r.mustSet(t, "gone", "x", wire.Up)
	r.wantedLog.Delete("gone", false)
	r.mustSet(t, "purged", "x", wire.Up)
	r.wantedLog.Delete("purged", true)
	for _, key := range []string{"_foreign", "a=b", "a/b", strings.Repeat("x", 65)} {
		r.wantedLog.Put(key, []byte(`{"agents":{}}`)) // valid keys, but invalid hive names
	}
	want := wire.Hives{Hives: []wire.HiveLine{
		{Hive: "a", Revision: 2, Agents: 2},
		{Hive: "bad", Revision: 3, Error: wire.CorruptRecord},
		{Hive: "c", Revision: 4, Agents: 1},
		{Hive: "d", Revision: 5},
	}}
	if d := cmp.Diff(want, r.listPage(t, wire.HiveQuery{})); d != "" {
		t.Errorf("want -, got +\n%s", d)
	}
}

// A page may be short or empty if its hives were removed.
func TestList_FollowingNextShowsEveryHiveOnce(t *testing.T) {
	r := newFixture()
	var want []string
	for i := range 60 {
		hive := fmt.Sprintf("h%02d", i)
		r.mustSet(t, hive, "x", wire.Up)
		switch {
		case i%3 == 1, i >= 40 && i < 50:
			r.wantedLog.Delete(hive, i%2 == 0)
		default:
			want = append(want, hive)
		}
		r.wantedLog.Put(hive+"=x", []byte(`{}`)) // sorts directly after the hive's key
	}
	for limit := 1; limit <= 7; limit++ {
		var got []string
		for p, pages := (wire.HiveQuery{Limit: limit}), 0; ; pages++ {
			h := r.listPage(t, p)
			for _, l := range h.Hives {
				got = append(got, l.Hive)
			}
			if len(h.Hives) > limit || pages > 60 {
				t.Fatalf("limit %d: page of %d, %d pages", limit, len(h.Hives), pages)
			}
			if h.Next == "" {
				break
			}
			p.After = h.Next
		}
		if !slices.Equal(got, want) {
			t.Errorf("limit %d: %v, want %v", limit, got, want)
		}
	}
}

// smallValueLog is a bucket with a custom maximum value size.
type smallValueLog struct {
	*store.Memory
	max int
}

func (t smallValueLog) MaxValue() int { return t.max }

func TestPageFitsAMessage(t *testing.T) {
	r := newFixture()
	const limit = 16 << 10
	all := newFleetIndex(Deps{Wanted: smallValueLog{r.wantedLog, limit}})
	for i := range 300 {
		r.wantedLog.Put(fmt.Sprintf("%03d%s", i, strings.Repeat("h", 61)), []byte(`[]`)) // the longest possible entries
	}
	seen := 0
	for p := (wire.HiveQuery{}); ; {
		h := mustList(t, all, p)
		for i := range h.Hives {
			h.Hives[i].Revision, h.Hives[i].Agents = 1<<63, 1<<30
		}
		if b := encoded(t, h); len(b) > limit {
			t.Fatalf("a page of %d lines takes %d bytes", len(h.Hives), len(b))
		}
		seen += len(h.Hives)
		if p.After = h.Next; h.Next == "" {
			break
		}
	}
	if seen != 300 {
		t.Errorf("%d of 300 hives listed", seen)
	}
}

// blockingLog is a bucket in which reads of the key "z" block until the channel is closed.
type blockingLog struct {
	store.Log
	until <-chan struct{}
}

func (e blockingLog) Last(ctx context.Context, key string) (wire.Revision, error) {
	if key == "z" {
		<-e.until
	}
	return e.Log.Last(ctx, key)
}

func TestList_RepliesBeforeTheIndexIsLoaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture()
		for _, key := range []string{"a", "b", "b=x", "d", "z"} {
			r.wantedLog.Put(key, []byte(`{"agents":{"x":{"state":"up"}}}`))
		}
		r.wantedLog.Put("c", []byte(`[]`))
		q := wire.HiveQuery{After: "a", Limit: 3}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		cold := newFleetIndex(Deps{Wanted: blockingLog{r.wantedLog, t.Context().Done()}})
		got, err := cold.list(ctx, &runtime.Request[wire.HiveQuery]{Body: q})
		if d := cmp.Diff(r.listPage(t, q), got); err != nil || d != "" || ctx.Err() != nil {
			t.Errorf("%v, %v; warm -, cold +\n%s", err, ctx.Err(), d)
		}
	})
}
