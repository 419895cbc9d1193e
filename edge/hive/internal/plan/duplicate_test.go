package plan

import (
	"testing"
	"time"

	"muster/wire"
)

func TestTwin_IsWhoReportsAfterUs(t *testing.T) {
	at := func(second int) time.Time { return start.Add(time.Duration(second) * time.Second) }
	type report struct {
		process      string
		made, stored int
	}
	for name, c := range map[string]struct {
		reports []report
		twin    bool
	}{
		"a restart":               {[]report{{"old", -1, -1}, {"we", 1, 1}, {"we", 2, 2}}, false},
		"its last one comes late": {[]report{{"we", 1, 1}, {"old", -1, 2}}, false},
		"the server goes back":    {[]report{{"we", 1, 1}, {"old", 9, -1}}, false},
		"another":                 {[]report{{"we", 1, 1}, {"other", 2, 2}, {"we", 3, 3}}, true},
		"an older release":        {[]report{{"we", 1, 1}, {"", 2, 2}}, true},
		"its clock is behind":     {[]report{{"we", 1, 1}, {"other", -99, 2}, {"other", -89, 12}}, true},
	} {
		w := duplicateDetector{self: "we", startedAt: start}
		for _, r := range c.reports {
			w.observe(ReportOrigin{Process: r.process, ReportedAt: at(r.made)}, at(r.stored), start)
		}
		if w.expire(start.Add(wire.ReportStale-1)) || (w.problem() != "") != c.twin {
			t.Errorf("%s: %q", name, w.problem())
		}
		if c.twin && w.observe(ReportOrigin{Process: "other", ReportedAt: at(20), Problem: "twins"}, at(20), start) {
			t.Errorf("%s: the two answer each other for ever", name)
		}
		if w.expire(start.Add(wire.ReportStale)) != c.twin || w.problem() != "" {
			t.Errorf("%s: long after it is %q", name, w.problem())
		}
	}
}
