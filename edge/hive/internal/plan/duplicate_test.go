package plan

import (
	"testing"
	"time"

	"muster/wire"
)

func TestDuplicate_IsAProcessThatReportsAfterOurFirstReport(t *testing.T) {
	at := func(second int) time.Time { return start.Add(time.Duration(second) * time.Second) }
	type report struct {
		process      string
		made, stored int
	}
	for name, c := range map[string]struct {
		reports   []report
		duplicate bool
	}{
		"a restart":                             {[]report{{"old", -1, -1}, {"we", 1, 1}, {"we", 2, 2}}, false},
		"the predecessor's last report is late": {[]report{{"we", 1, 1}, {"old", -1, 2}}, false},
		"the server's clock is set back":        {[]report{{"we", 1, 1}, {"old", 9, -1}}, false},
		"a duplicate":                           {[]report{{"we", 1, 1}, {"other", 2, 2}, {"we", 3, 3}}, true},
		"an older release":                      {[]report{{"we", 1, 1}, {"", 2, 2}}, true},
		"a duplicate whose clock is behind":     {[]report{{"we", 1, 1}, {"other", -99, 2}, {"other", -89, 12}}, true},
	} {
		w := duplicateDetector{self: "we", startedAt: start}
		for _, r := range c.reports {
			w.observe(ReportOrigin{Process: r.process, ReportedAt: at(r.made)}, at(r.stored), start)
		}
		if w.expire(start.Add(wire.ReportStale-1)) || (w.problem() != "") != c.duplicate {
			t.Errorf("%s: %q", name, w.problem())
		}
		if c.duplicate && w.observe(ReportOrigin{Process: "other", ReportedAt: at(20), Problem: "duplicate"}, at(20), start) {
			t.Errorf("%s: the two processes trigger each other's reports forever", name)
		}
		if w.expire(start.Add(wire.ReportStale)) != c.duplicate || w.problem() != "" {
			t.Errorf("%s: after expiry, the problem is %q", name, w.problem())
		}
	}
}
