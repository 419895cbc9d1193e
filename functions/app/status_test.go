package app

import (
	"context"
	"slices"
	"testing"

	"muster/wire"
)

func TestSummarize_ListsCausesFirst(t *testing.T) {
	sum, err := summarize(t.Context(), func(_ context.Context, _ string, _, reply any, _ ...string) error {
		reply.(*wire.Apps).Apps = []wire.AppLine{
			{App: "agent", State: wire.AppDegraded, Silent: 1, Serving: 3}, // runs on the database's host too
			{App: "api", State: wire.AppDegraded, Down: true},
			{App: "db", State: wire.AppDegraded, Silent: 1},
		}
		return nil
	})
	var got []string
	for _, f := range sum.Findings {
		got = append(got, f.Name+" "+f.State)
	}
	if err != nil || !slices.Equal(got, []string{"db degraded", "api down", "agent degraded"}) {
		t.Errorf("%q, %v", got, err)
	}
}
