package declare

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/go-json-experiment/json"
	"golang.org/x/sync/errgroup"

	"muster/runtime/store"
	"muster/wire"
)

// rolloutRecord is what prune reads of a record in [wire.BucketRollouts].
type rolloutRecord struct {
	State  wire.RolloutStage `json:"state"`
	Actual struct {
		State wire.RolloutStage `json:"state"` // overrides State with a value that older replicas reject
	} `json:"actual"`
	Plan struct {
		Agents map[string]struct{} `json:"agents"`
	} `json:"plan"`
	Blocks []uint64 `json:"blocks"`
}

// rolloutBlock is what prune reads of a [wire.RolloutBlockKey].
type rolloutBlock struct {
	Hives []rolloutHive `json:"hives"`
}

type rolloutHive struct {
	Name string `json:"hive"`
}

var unfinishedStages = []wire.RolloutStage{wire.RolloutRunning, wire.RolloutPaused, wire.RolloutHalted, wire.RolloutReturning}

// rolloutsNaming maps each of agents that an unfinished rollout changes on the hive to that rollout.
// It reads all rollouts, because [wire.KeyRolloutsActive] omits halted ones, which can be resumed.
func (f *function) rolloutsNaming(ctx context.Context, hive string, agents []string) (map[string]string, error) {
	byAgent := map[string]string{}
	if len(agents) == 0 {
		return byAgent, nil
	}
	if f.rollouts == nil {
		return nil, wire.Errorf(wire.Unavailable, "this replica was made without bucket %s", wire.BucketRollouts).With("reason", wire.BucketMissing)
	}
	rollouts, err := f.rollouts.Keys(ctx)
	if err != nil {
		return nil, err
	}
	rollouts = slices.DeleteFunc(rollouts, func(key string) bool { return !wire.ValidName(key) })
	named := make([][]string, len(rollouts))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(listReaders)
	for i, rollout := range rollouts {
		g.Go(func() (err error) {
			named[i], err = f.namedBy(ctx, rollout, hive, agents)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	for i, rollout := range rollouts {
		for _, agent := range named[i] {
			byAgent[agent] = rollout
		}
	}
	return byAgent, nil
}

// namedBy returns those of agents that one rollout changes on the hive, or none if it has ended.
func (f *function) namedBy(ctx context.Context, rollout, hive string, agents []string) ([]string, error) {
	stored, err := store.Read(ctx, f.rollouts, rollout)
	if err != nil || stored.Absent() {
		return nil, err
	}
	var r rolloutRecord
	corrupt := json.Unmarshal(stored.Value, &r)
	if corrupt == nil && !slices.Contains(wire.RolloutStages(), r.State) {
		corrupt = errors.New("unknown state")
	}
	var named []string
	for _, agent := range agents {
		if _, ok := r.Plan.Agents[agent]; ok {
			named = append(named, agent)
		}
	}
	if corrupt == nil && (named == nil || !slices.Contains(unfinishedStages, cmp.Or(r.Actual.State, r.State))) {
		return nil, nil
	}
	cancelled, err := store.Read(ctx, f.rollouts, wire.RolloutCancelledKey(rollout))
	if err != nil || string(cancelled.Value) == strconv.FormatUint(stored.Revision, 10) {
		return nil, err
	}
	if corrupt != nil {
		return nil, wire.Errorf(wire.CorruptRecord, "rollout %s cannot be read and may name these agents; end it with: muster rollout cancel %[1]s", rollout).
			With("bucket", wire.BucketRollouts).With("key", rollout).With("revision", stored.Revision).Because(corrupt)
	}
	if selected, err := f.maySelect(ctx, rollout, len(r.Blocks), hive); err != nil || !selected {
		return nil, err
	}
	return named, nil
}

// maySelect reports whether a rollout's hives include hive, or cannot all be decoded.
func (f *function) maySelect(ctx context.Context, rollout string, blocks int, hive string) (bool, error) {
	selected := false
	for n := 0; n < blocks && !selected; n++ {
		stored, err := store.Read(ctx, f.rollouts, wire.RolloutBlockKey(rollout, n))
		if err != nil {
			return false, err
		}
		var block rolloutBlock
		selected = json.Unmarshal(stored.Value, &block) != nil || slices.Contains(block.Hives, rolloutHive{hive})
	}
	return selected, nil
}
