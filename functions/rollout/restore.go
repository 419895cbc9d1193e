package rollout

import (
	"context"
	"fmt"

	"muster/functions/rollout/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// stopAfterRestore stops the rollouts that were changing hives when a backup was taken, because
// they may have been cancelled or rolled back since. It pauses running ones. A rollback cannot be
// paused, so it is cancelled, and the op "return" continues it.
func (f *function) stopAfterRestore(ctx context.Context, _ string) error {
	moving, err := f.catalog.find(ctx, func(e catalogEntry) bool {
		return e.State == wire.RolloutRunning || e.State == wire.RolloutReturning
	})
	if err != nil {
		return err
	}
	for _, e := range moving {
		stop := f.transitionHandler("pause", (*machine.Record).Pause)
		if e.State == wire.RolloutReturning {
			stop = f.transitionHandler("cancel", (*machine.Record).Cancel)
		}
		if _, err := stop(ctx, &spec.Request[struct{}]{IDs: []string{e.Rollout}, Origin: store.Origin{By: "restore"}}); err != nil {
			return fmt.Errorf("stop rollout %s: %w", e.Rollout, err)
		}
	}
	return nil
}
