package declare

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"muster/wire"
)

func TestNotices_UndeclaredHivesAgentsAndWarnings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture()
		const up = `"web":{"state":"up"}`
		r.putReport(t, "retired", up)
		time.Sleep(time.Minute)
		for _, hive := range []string{"extra", "typo", "well"} {
			r.wantedLog.Put(hive, []byte(webUp))
		}
		r.putReport(t, "extra", up+`,"old":{"state":"unknown"}`)
		r.putReport(t, "typo", `"web":{"state":"up","warning":"unknown field"}`)
		r.putReport(t, "well", up+`,"pruned":{"state":"destroyed"}`)
		r.putReport(t, "new", "")
		r.putReport(t, "wiped", up)
		all := r.newIndex()
		f := fleetOf(t, all, wire.HiveQuery{})
		if f.Hives != 3 || f.InSync != 3 || len(f.Worst) != 0 || f.RunningUndeclared != 2 || f.Warnings != 1 || f.Undeclared != 1 {
			t.Errorf("counts: %+v", f)
		}
		if n, err := all.noticeGauge().Count(t.Context()); err != nil || fmt.Sprint(n) != "map[crashing:0 data_at_risk:0 running_undeclared:2 undeclared:1 warning:1]" {
			t.Errorf("gauge: %v, %v", n, err)
		}
		s, err := summarize(t.Context(), func(_ context.Context, _ string, _, reply any, _ ...string) error {
			*reply.(*wire.Fleet) = f
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		var findings, paged []string
		for _, finding := range s.Findings {
			findings = append(findings, fmt.Sprintf("%s %s: %s", finding.Grade, finding.Name, finding.Detail))
		}
		expectLines(t, findings,
			"wrong extra: old: running but not declared", "wrong wiped: web: the hive reports but has no declaration",
			"under_way typo: web: unknown field", "under_way new: the hive reports but has no declaration")
		for q, more := (wire.HiveQuery{Limit: 1}), true; more; more = q.After != "" {
			page := fleetOf(t, all, q)
			if paged, q.After = append(paged, page.Notices[0].Hive), page.Next; q.After != "" && !strings.HasPrefix(q.After, "silent.") {
				t.Errorf("an older replica would reject the cursor %s", q.After)
			}
		}
		expectLines(t, paged, "extra", "wiped", "typo", "new")
		_, err = r.statusOf("wiped")
		if e := wire.AsError(err); e.Code != wire.HiveNotDeclared || compactString(t, e.Details) != "{age_ms:0,features:[],undeclared:[web]}" {
			t.Errorf("status of an undeclared hive: %v, %v", e, e.Details)
		}
	})
}
