package registry

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"muster/internal/custom"
)

var start = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func TestStatusNeedsARecentReport(t *testing.T) {
	var e entry
	expired := custom.ReportLifetime + time.Second
	for _, step := range []struct {
		at       time.Duration
		report   custom.Report // none if Replica is empty
		replicas int
		problem  string
	}{
		{0, custom.Report{Replica: "a"}, 1, ""},
		{2 * time.Second, custom.Report{Replica: "b", Problems: []string{"stuck"}}, 2, "stuck"},
		{2 * time.Second, custom.Report{Replica: "b"}, 2, ""},
		{expired, custom.Report{}, 1, ""},
		{2 * expired, custom.Report{}, 0, "no replica reports"},
		{2 * expired, custom.Report{Replica: "a"}, 1, ""},
		{2 * expired, custom.Report{Replica: "a", Stopped: true}, 0, "no replica reports"},
	} {
		if step.report.Replica != "" {
			if err := e.record(step.report, start.Add(step.at)); err != nil {
				t.Fatal(err)
			}
		}
		s := e.status("shop", start.Add(step.at))
		if problems := strings.Join(s.Problems, ""); s.Replicas != step.replicas || (problems == "") != (step.problem == "") || !strings.HasPrefix(problems, step.problem) {
			t.Errorf("%+v: got %+v", step, s)
		}
	}
}

func TestReplicasAreLimited(t *testing.T) {
	var e entry
	for i := range maxReplicas + 1 {
		if err := e.record(custom.Report{Replica: strconv.Itoa(i)}, start); (err != nil) != (i == maxReplicas) {
			t.Fatalf("replica %d: %v", i, err)
		}
	}
	if err := e.record(custom.Report{Replica: "0"}, start); err != nil || len(e.Replicas) != maxReplicas {
		t.Errorf("a known replica got %v, and the entry has %d", err, len(e.Replicas))
	}
}

func TestOversizedReportsAreRejected(t *testing.T) {
	long := strings.Repeat("x", custom.MaxText+1)
	for _, r := range []custom.Report{
		{}, {Replica: "a", Version: long}, {Replica: "a", Problems: []string{long}},
		{Replica: "a", Problems: slices.Repeat([]string{"x"}, custom.MaxProblems+1)},
	} {
		if checkReport("shop", r) == nil {
			t.Errorf("%.80v was accepted", r)
		}
	}
	if valid := (custom.Report{Replica: "a"}); checkReport("shop", valid) != nil || checkReport("declare", valid) == nil {
		t.Error("only a custom function's name is valid")
	}
}
