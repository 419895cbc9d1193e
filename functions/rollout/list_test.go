package rollout

import (
	"context"
	"fmt"
	"testing"

	"muster/functions/rollout/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

func TestSummarize_FetchesOnlyUnfinishedRollouts(t *testing.T) {
	log := store.NewMemory(wire.BucketRollouts)
	plan, err := machine.Parse(wire.RolloutStart{All: true, Agents: map[string]*wire.Agent{"web": {State: wire.Up}}})
	if err != nil {
		t.Fatal(err)
	}
	for i := range 1500 {
		r := machine.Begin("id", plan, 1, 0)
		if r.State = wire.RolloutDone; i == 1200 {
			r.State = wire.RolloutHalted
		}
		log.Put(fmt.Sprint("v", i), machine.Codec.Encode(&r))
	}
	f := &function{Deps: Deps{Rollouts: log}, catalog: newCatalog(log)}
	for _, older := range []bool{false, true} { // an older replica sends no summary
		lines := 0
		got, err := summarize(t.Context(), func(ctx context.Context, op string, body, reply any, _ ...string) error {
			if op == "status" {
				return nil
			}
			result, err := f.list(ctx, &spec.Request[wire.Page]{Body: body.(wire.Page)})
			page := result.(wire.Rollouts)
			if lines += len(page.Rollouts); older {
				page.Summary = nil
			}
			*reply.(*wire.Rollouts) = page
			return err
		})
		if err != nil || fmt.Sprint(got.Counts) != "[{halted 1 wrong} {done 1499 well}]" || len(got.Findings) != 1 || got.Findings[0].Name != "v1200" {
			t.Errorf("older %t: %+v, %v", older, got, err)
		}
		if !older && lines > 1 {
			t.Errorf("status fetched %d rollouts", lines)
		}
	}
}
