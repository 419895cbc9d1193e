package declare

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"muster/runtime/spec"
	"muster/wire"
)

func TestSummary_RetriesOneStaleReply(t *testing.T) {
	for stale, want := range map[int]bool{1: false, 2: true} {
		asked := 0
		s, err := summarize(t.Context(), func(_ context.Context, _ string, _, reply any, _ ...string) error {
			asked++
			reply.(*wire.Fleet).Stale = asked <= stale
			return nil
		})
		if err != nil || s.Stale != want {
			t.Errorf("after %d stale replies: %+v, %v", stale, s, err)
		}
	}
}

// findingsOf returns the section of hives in `muster status`, with a line for each finding.
func findingsOf(t *testing.T, all *fleetIndex) (lines []string) {
	t.Helper()
	s, err := summarize(t.Context(), func(_ context.Context, _ string, query, reply any, _ ...string) error {
		*reply.(*wire.Fleet) = fleetOf(t, all, query.(wire.HiveQuery))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range s.Findings {
		lines = append(lines, fmt.Sprintf("%s %s %s: %s", f.Grade, f.Name, f.State, f.Detail))
	}
	return lines
}

func TestSummary_AgentsInSyncMayNeedAttention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture()
		for hive, agents := range map[string]string{
			"crashing": `"db":{"state":"up","notice":"killed"},"web":{"state":"up","crashes":3,"last_exit":"exit status 1"}`,
			"emptied":  `"db":{"state":"up","notice":"its directory is new"},"web":{"state":"up"}`,
			"failing":  `"db":{"state":"up","notice":"its directory is new"},"web":{"state":"up","error":"no table","crashes":9}`,
			"rarely":   `"db":{"state":"up"},"web":{"state":"up","crashes":2,"last_exit":"exit status 1"}`,
			"typos":    `"db":{"state":"up","warning":"unknown field a"},"web":{"state":"up","warning":"unknown field b"}`,
		} {
			r.wantedLog.Put(hive, []byte(`{"agents":{"db":{"state":"up"},"web":{"state":"up"}}}`))
			r.putReport(t, hive, agents)
		}
		all := r.newIndex()
		expectLines(t, findingsOf(t, all),
			"wrong failing off: db: its directory is new; web: no table",
			"wrong crashing with crashes: db: killed; web: crashed 3 times in 10 minutes: exit status 1",
			"wrong emptied with data at risk: db: its directory is new",
			"under_way typos with warnings: db: unknown field a; web: unknown field b")
		found, err := all.search(t.Context(), &spec.Request[wire.HiveSearch]{Body: wire.HiveSearch{Name: "emptied"}})
		if err != nil || found.(wire.HivesFound).Hives[0].Error != "db: its directory is new" {
			t.Errorf("search: %+v, %v", found, err)
		}
	})
}

func TestSummary_SilentHivesComeFirstHoweverManyFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture()
		r.wantedLog.Put("never", []byte(webUp))
		r.wantedLog.Put("z-db", []byte(webUp))
		r.putReport(t, "z-db", `"web":{"state":"up"}`)
		time.Sleep(time.Minute)
		for i := range 2 * spec.FindingsMax {
			hive := fmt.Sprint("h", i)
			r.wantedLog.Put(hive, []byte(`{"agents":{"api":{"state":"up"},"web":{"state":"up"}}}`))
			r.putReport(t, hive, `"api":{"state":"up","error":"no db"},"web":{"state":"up","error":"no api"}`)
		}
		if got := findingsOf(t, r.newIndex()); !strings.HasPrefix(got[0], "wrong z-db silent") || got[1] != "wrong h0 off: api: no db; web: no api" {
			t.Errorf("findings: %q", got[:2])
		}
	})
}
