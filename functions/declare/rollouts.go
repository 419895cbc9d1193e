package declare

import (
	"context"
	"slices"
	"strconv"

	"muster/internal/fleet"
	"muster/internal/parallel"
	"muster/runtime/store"
	"muster/wire"
)

// The prune op must not remove an agent that an unfinished rollout will change, because the rollout
// would then declare the agent again. This file finds such agents in the bucket of rollouts.

// unfinishedStages are the states in which a rollout may still change hives.
var unfinishedStages = []wire.RolloutStage{wire.RolloutRunning, wire.RolloutPaused, wire.RolloutHalted, wire.RolloutReturning}

// findRolloutsByAgent returns a map from agent name to the name of an unfinished rollout that
// changes that agent on hive. Only the given agents are considered. It reads every rollout, because
// the list under [wire.KeyRolloutsActive] omits halted rollouts, which can be resumed.
func (f *function) findRolloutsByAgent(ctx context.Context, hive string, agents []string) (map[string]string, error) {
	byAgent := map[string]string{}
	if len(agents) == 0 {
		return byAgent, nil
	}
	if f.rolloutBucket == nil {
		return nil, wire.Errorf(wire.Unavailable, "this replica is not configured with bucket %s", wire.BucketRollouts).With("reason", wire.BucketMissing)
	}
	rollouts, err := f.rolloutBucket.Keys(ctx)
	if err != nil {
		return nil, err
	}
	// Keep only the rollouts' records. The bucket's other keys, such as blocks, are not valid
	// names.
	rollouts = slices.DeleteFunc(rollouts, func(key string) bool { return !wire.ValidName(key) })
	matched, err := parallel.Map(ctx, rollouts, func(ctx context.Context, rollout string) ([]string, error) {
		return f.agentsInRollout(ctx, rollout, hive, agents)
	})
	if err != nil {
		return nil, err
	}
	for i, rollout := range rollouts {
		for _, agent := range matched[i] {
			byAgent[agent] = rollout
		}
	}
	return byAgent, nil
}

// agentsInRollout returns the subset of agents that one rollout changes on hive. The result is
// empty if the rollout has finished or was cancelled. If the rollout's record is corrupt,
// agentsInRollout returns an error until an operator cancels the rollout.
func (f *function) agentsInRollout(ctx context.Context, rollout, hive string, agents []string) ([]string, error) {
	stored, err := store.Read(ctx, f.rolloutBucket, rollout)
	if err != nil || stored.Absent() {
		return nil, err
	}
	r, decodeErr := fleet.DecodeRollout(stored.Value)
	var matched []string
	for _, agent := range agents {
		if _, ok := r.Agents[agent]; ok {
			matched = append(matched, agent)
		}
	}
	if decodeErr == nil && (matched == nil || !slices.Contains(unfinishedStages, r.State)) {
		return nil, nil
	}
	// A corrupt record is never overwritten. Cancelling its rollout instead stores the record's
	// revision under a separate key, so the rollout is cancelled if the two revisions match.
	cancelled, err := store.Read(ctx, f.rolloutBucket, wire.RolloutCancelledKey(rollout))
	if err != nil || string(cancelled.Value) == strconv.FormatUint(stored.Revision, 10) {
		return nil, err
	}
	if decodeErr != nil {
		return nil, wire.Errorf(wire.CorruptRecord, "rollout %s is corrupt and may include these agents; cancel it with: muster rollout cancel %[1]s", rollout).
			With("bucket", wire.BucketRollouts).With("key", rollout).With("revision", stored.Revision).Because(decodeErr)
	}
	if selected, err := f.maySelect(ctx, rollout, r.Blocks, hive); err != nil || !selected {
		return nil, err
	}
	return matched, nil
}

// maySelect reports whether hive is in a rollout's list of hives, which is stored in the given
// number of blocks. It also returns true if a block cannot be decoded, because that block might
// list the hive.
func (f *function) maySelect(ctx context.Context, rollout string, blocks int, hive string) (bool, error) {
	selected := false
	for n := 0; n < blocks && !selected; n++ {
		stored, err := store.Read(ctx, f.rolloutBucket, wire.RolloutBlockKey(rollout, n))
		if err != nil {
			return false, err
		}
		hives, err := fleet.DecodeRolloutHives(stored.Value)
		selected = err != nil || slices.Contains(hives, hive)
	}
	return selected, nil
}
