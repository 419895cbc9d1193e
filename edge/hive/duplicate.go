package hive

import (
	"fmt"
	"time"

	"muster/wire"
)

// twin tells from the reports under the hive's key whether another process writes there. What was stored before our first one is of
// the process before us.
type twin struct {
	own   string    // our name in reports
	began time.Time // this process, by our clock
	first time.Time // when a report of ours was first seen stored, by the server's
	late  bool      // a report has come that may be the last of the process before us

	other string
	seen  time.Time // zero: there is none
}

// signature is what it takes of a report to tell whose it is.
type signature struct {
	Process    string    `json:"process"`
	ReportedAt time.Time `json:"reported_at"`
	Problem    string    `json:"problem"`
}

// saw takes a report that was stored, and tells whether to report at once: so that the other one learns of us, and the status of both.
func (t *twin) saw(r signature, stored, now time.Time) (news bool) {
	switch {
	case r.Process == t.own:
		t.first = earlier(t.first, stored)
	case t.first.IsZero() || !stored.After(t.first):
	case !t.late && r.ReportedAt.Before(t.began):
		t.late = true
	default:
		news = t.seen.IsZero() || r.Problem == ""
		t.other, t.seen = r.Process, now
	}
	return news
}

// gone tells, once, that the other one has been silent for as long as makes a hive stale.
func (t *twin) gone(now time.Time) bool {
	if t.seen.IsZero() || now.Sub(t.seen) < wire.ReportStale {
		return false
	}
	t.seen = time.Time{}
	return true
}

func (t *twin) problem() string {
	if t.seen.IsZero() {
		return ""
	}
	own, other := fmt.Sprintf("%q", t.own), fmt.Sprintf("%.100q", t.other)
	if t.other == "" {
		other = "one of an older release"
	}
	return fmt.Sprintf("twins: two processes report as this hive, %s and %s (host/pid/id); stop one, or give it another name", min(own, other), max(own, other))
}
