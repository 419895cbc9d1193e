package glance

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"muster/runtime/spec"
)

func TestSection_OlderReplyKeepsNewerContents(t *testing.T) {
	at := func(s int64) time.Time { return time.Unix(s, 0) }
	answer := func(grade spec.Grade, age time.Duration) spec.Summary {
		return spec.Summary{Counts: []spec.Count{{N: 0, Grade: spec.Faulty}, {N: 1, Grade: grade}}, Age: age * time.Second, Stale: age > 3}
	}
	s := Section{Title: "hives"}.withSummary(answer(spec.Faulty, 1), at(101)).withSummary(answer(spec.Healthy, 60), at(103)).withFailure(Staleness{at(105), "away"})
	if s.Grade != Unknown || s.lastKnownGrade() != spec.Faulty || s.AsOf != at(100) || s.Blind.Since != at(100) {
		t.Errorf("after an older reply and a failed refresh: %+v", s)
	}
	if p := newSummary([]Section{{Grade: spec.Healthy}, s}, nil, at(105)); p.Healthy() || p.Headline() != "Cannot check hives" {
		t.Errorf("the headline is %q", p.Headline())
	}
	if s = s.withSummary(answer(spec.Healthy, 0), at(107)); s.Grade != spec.Healthy || s.Blind != nil {
		t.Errorf("after a fresh one: %+v", s)
	}
}

func TestReplicas_DuringAnUpgrade(t *testing.T) {
	s := summarizeVersions([]functionReplicas{{function: "declare", versions: map[string]int{"old": 2, "new": 1}}, {function: "join", versions: map[string]int{"old": 2}}, {function: "resolve"}})
	want := []spec.Count{
		{N: 1, State: "not served", Grade: spec.Faulty}, {N: 1, State: "of new (declare)", Grade: spec.Healthy}, {N: 2, State: "of old (declare, join)", Grade: spec.Healthy},
	}
	if d := cmp.Diff(want, s.Counts); d != "" || len(s.Findings) != 2 || s.Findings[0].Grade != spec.InProgress {
		t.Errorf("%s%+v", d, s.Findings)
	}
}
