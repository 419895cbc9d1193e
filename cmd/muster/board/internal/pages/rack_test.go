package pages

import (
	"context"
	"slices"
	"testing"

	"muster/internal/server/builtin"
	"muster/runtime/spec"
	"muster/wire"
)

func TestRack_StateMatchesTheOverview(t *testing.T) {
	fns := builtin.Values()
	section := fns[slices.IndexFunc(fns, func(fn spec.Function) bool { return fn.Name == wire.Join })].Glance
	problems := []wire.SledProblem{{Problem: "no reply"}}
	for _, status := range []wire.RackStatus{
		{State: "starting"},
		{State: "starting", Problems: problems},
		{State: "invalid_membership_size"},
		{State: "awaiting_completion"},
		{State: "failed", Message: "why"},
		{State: "initialized"},
		{State: "completed", Problems: problems},
		{State: "completed", Change: &wire.RackChange{}},
		{State: "completed", Change: &wire.RackChange{Problems: problems}},
	} {
		summary, err := section.Look(t.Context(), func(_ context.Context, _ string, _, reply any, _ ...string) error {
			switch reply := reply.(type) {
			case *wire.Racks:
				reply.Racks = []wire.RackLine{{Rack: "r1"}}
			case *wire.RackStatus:
				*reply = status
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if state, grade := newRack(status).state(); state != summary.Counts[0].State || grade != summary.Counts[0].Grade {
			t.Errorf("%+v is %s (%s), but on the overview %+v", status, state, grade, summary.Counts[0])
		}
	}
}
