package rollout

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"muster/functions/rollout/machine"
	"muster/runtime/store"
	"muster/wire"
)

// block is one as it was read. It is shared, and not changed.
type block struct {
	machine.Block
	revision, epoch uint64
}

// is tells whether it is the one that a record has as its nth.
func (b *block) is(r *machine.Record, n int) bool { return b.ID == r.ID && b.Version == r.Blocks[n] }

func hivesOf(blocks []block) []machine.Hive {
	hives := make([]machine.Hive, 0, len(blocks)*machine.BlockSize)
	for _, b := range blocks {
		hives = append(hives, b.Hives...)
	}
	return hives
}

// readers is how many keys are read at once.
const readers = 32

// each calls f for 0 to n-1, so many at once, and returns the first error.
func each(n, atOnce int, f func(i int) error) error {
	var g errgroup.Group
	g.SetLimit(atOnce)
	for i := range n {
		g.Go(func() error { return f(i) })
	}
	return g.Wait()
}

// readBlocks reads the blocks of a record, but for those that are known. Some may be newer than the record by then.
func (f *function) readBlocks(ctx context.Context, name string, r *machine.Record, known []block) ([]block, error) {
	blocks, epoch := make([]block, len(r.Blocks)), f.Rollouts.Epoch()
	copy(blocks, known)
	return blocks, each(len(blocks), readers, func(n int) error {
		if blocks[n].is(r, n) && blocks[n].epoch == epoch {
			return nil
		}
		key := wire.RolloutBlockKey(name, n)
		stored, err := store.Read(ctx, f.Rollouts, key)
		if err != nil {
			return err
		}
		b, err := machine.DecodeBlock(stored.Value)
		if err == nil && b.ID == r.ID && len(b.Hives) != min(r.Hives-n*machine.BlockSize, machine.BlockSize) {
			err = errors.New("it has another number of hives than the rollout's record says")
		}
		if stored.Key = key; err != nil {
			return store.Corrupt(wire.BucketRollouts, stored, err)
		}
		blocks[n] = block{b, stored.Revision, epoch}
		return nil
	})
}

// belong fails if some block is not the one of a record.
func belong(name string, r *machine.Record, blocks []block) error {
	for n, b := range blocks {
		if !b.is(r, n) {
			return store.Corrupt(wire.BucketRollouts, store.Revision{Key: wire.RolloutBlockKey(name, n), Revision: b.revision},
				errors.New("it was not written with the rollout's record"))
		}
	}
	return nil
}

// firstBlocks are the writes of a new rollout's hives, over those of an earlier one of that name.
func (f *function) firstBlocks(ctx context.Context, name string, r *machine.Record, hives []machine.Hive) ([]store.Entry, error) {
	earlier := make([]block, len(r.Blocks))
	err := each(len(earlier), readers, func(n int) error {
		stored, err := store.Read(ctx, f.Rollouts, wire.RolloutBlockKey(name, n))
		earlier[n].revision = stored.Revision
		return err
	})
	if err != nil {
		return nil, err
	}
	return rewrite(name, r, earlier, hives), nil
}

// rewrite lists the writes of the blocks whose hives have changed, and notes their versions in the record. Each takes the place of
// the one before, of which the bucket would else keep 256.
func rewrite(name string, r *machine.Record, stored []block, hives []machine.Hive) (writes []store.Entry) {
	r.Blocks = slices.Clone(r.Blocks)
	for n, now := range slices.Collect(slices.Chunk(hives, machine.BlockSize)) {
		if slices.Equal(now, stored[n].Hives) {
			continue
		}
		r.Blocks[n]++
		write := store.Entry{
			Key: wire.RolloutBlockKey(name, n), Follows: stored[n].revision,
			Value: machine.Encode(machine.Block{ID: r.ID, Version: r.Blocks[n], Hives: now}),
		}
		if write.Follows != 0 {
			write.Header = map[string][]string{wire.HeaderRollup: {wire.RollupSubject}}
		}
		writes = append(writes, write)
	}
	return writes
}
