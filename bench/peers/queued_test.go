package main

import (
	"encoding/xml"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestTally_DetectsLostAndRepeatedWork(t *testing.T) {
	var queued tally
	queued.add(1, 4)

	for _, test := range []struct {
		items   []int
		wantErr bool
	}{
		{[]int{3, 1}, false},
		{[]int{3, 1, 2}, false},
		{[]int{1, 1, 3}, true},
		{[]int{1, 2, 3, 3}, true},
	} {
		var finished tally
		for _, item := range test.items {
			finished.add(item, item+1)
		}
		if err := finished.check(queued); (err != nil) != test.wantErr {
			t.Errorf("finished %v: error %v, want one: %v", test.items, err, test.wantErr)
		}
	}
}

func TestBacklogResults_AccumulateOverRuns(t *testing.T) {
	file := filepath.Join(t.TempDir(), "data")
	timers := backlogRow{Kind: "timers", Nodes: 3, DelayMillis: 10}
	sends := backlogRow{Kind: "one", Nodes: 1}

	var results *backlogResults
	for _, cell := range []backlogCell{
		{backlogRow: timers, Depth: 10, Error: "replaced later"},
		{backlogRow: timers, Depth: 1, drain: drain{Peak: 200, Finished: 200, Seconds: 1}},
		{backlogRow: timers, Depth: 10, drain: drain{Peak: 1800, Finished: 750, Seconds: 5}},
		{backlogRow: sends, Depth: 1, Error: "stalled"},
	} {
		results = &backlogResults{file: file}
		if err := results.add([]backlogCell{cell}); err != nil {
			t.Fatal(err)
		}
	}

	const want = `| work | on | 1 s queued | 10 s queued | peak backlog |
| --- | --- | ---: | ---: | ---: |
| sends to one key | 1 node | failed | – | – |
| timers | 3 nodes, sync + 10 ms | 200 (1.00) | 150 (0.75) | 1,800 (9 s) |
`
	if diff := cmp.Diff(want, results.markdown()); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}

	plot := results.svg()
	err := xml.Unmarshal([]byte(plot), new(struct{}))
	if err != nil || strings.Count(plot, "<polyline") != 2 || regexp.MustCompile(`NaN|%!`).MatchString(plot) {
		t.Errorf("the plot is malformed (%v):\n%s", err, plot)
	}
}

func TestQueued_CommandsRunOnARealNode(t *testing.T) {
	var options nodeOptions
	remove, err := options.build(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer remove()

	var out strings.Builder
	args := strings.Fields("--nodes 1 --delays 0 --depths 1 --unit 40 --fill 2s --watch 1m")
	if err := runBacklog(t.Context(), append(args, "--muster", options.muster), &out); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}

	args = strings.Fields("--chains 2 --lone 15 --rounds 1 --time 100ms --passes 0")
	if err := runChains(t.Context(), append(args, "--muster", options.muster, "--baseline", options.muster), &out); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}

	for _, want := range []string{
		`fetches-1n-0ms, depth 1: [1-9]`,
		`triggers-1n-0ms, depth 1: 40 of 40 `,
		`messages-1n-0ms, depth 1: 40 of 40 `,
		`\| Muster \|[^|]+\| \d`,
	} {
		if !regexp.MustCompile(want).MatchString(out.String()) {
			t.Errorf("nothing matches %s in:\n%s", want, &out)
		}
	}
}
