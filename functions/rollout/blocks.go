package rollout

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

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
func (b *block) is(r *machine.Record, n int) bool {
	return b.ID == r.BlockID() && b.Version == r.Blocks[n]
}

func hivesOf(blocks []block) []machine.Hive {
	hives := make([]machine.Hive, 0, len(blocks)*machine.BlockSize)
	for _, b := range blocks {
		hives = append(hives, b.Hives...)
	}
	return hives
}

// indexOf finds a hive in a sorted list, and returns -1 if it is not there.
func indexOf(hives []machine.Hive, name string) int {
	if i, ok := slices.BinarySearchFunc(hives, name, func(h machine.Hive, name string) int { return strings.Compare(h.Name, name) }); ok {
		return i
	}
	return -1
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
		if err == nil && b.ID == r.BlockID() && len(b.Hives) != min(r.Hives-n*machine.BlockSize, machine.BlockSize) {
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
	surplus, err := f.deleteBlocks(ctx, name, len(earlier))
	return append(rewrite(name, r, earlier, hives), surplus...), err
}

// rewrite lists the writes of the blocks whose hives have changed, and notes their versions in the record.
func rewrite(name string, r *machine.Record, stored []block, hives []machine.Hive) (writes []store.Entry) {
	r.Blocks = slices.Clone(r.Blocks)
	for n, now := range slices.Collect(slices.Chunk(hives, machine.BlockSize)) {
		if stored[n].is(r, n) && slices.Equal(now, stored[n].Hives) {
			continue
		}
		r.Blocks[n]++
		value := machine.Encode(machine.Block{ID: r.BlockID(), Version: r.Blocks[n], Hives: now})
		writes = append(writes, replacement(wire.RolloutBlockKey(name, n), stored[n].revision, value))
	}
	return writes
}

// replacement is a write that drops the key's earlier revisions, of which the bucket would keep 256.
func replacement(key string, follows uint64, value []byte) store.Entry {
	e := store.Entry{Key: key, Follows: follows, Value: value, Header: map[string][]string{}}
	if follows != 0 {
		e.Header[wire.HeaderRollup] = []string{wire.RollupSubject}
	}
	return e
}

// tombstoneTTL is how long the marker of a deleted key stays.
const tombstoneTTL = 10 * time.Minute

// deletion is a write that deletes a key and, after tombstoneTTL, leaves nothing behind.
func deletion(key string, follows uint64) store.Entry {
	e := replacement(key, follows, nil)
	e.Header[wire.HeaderKVOperation], e.TTL = []string{wire.KVDelete}, tombstoneTTL
	return e
}

// deleteBlocks returns the writes that delete a rollout's blocks from number first on. It probes for
// them, since the record may be unreadable.
func (f *function) deleteBlocks(ctx context.Context, name string, first int) (writes []store.Entry, err error) {
	for n := first; n < machine.BlocksOf(machine.MaxHives); n++ {
		key := wire.RolloutBlockKey(name, n)
		stored, err := store.Read(ctx, f.Rollouts, key)
		if err != nil || stored.Absent() {
			return writes, err
		}
		writes = append(writes, deletion(key, stored.Revision))
	}
	return writes, nil
}

// readHives reads the hives of a record. If the rollout is being driven, some may be newer than the record.
func (f *function) readHives(ctx context.Context, name string, r *machine.Record) ([]machine.Hive, error) {
	blocks, err := f.readBlocks(ctx, name, r, nil)
	return hivesOf(blocks), err
}
