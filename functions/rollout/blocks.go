package rollout

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"muster/functions/rollout/machine"
	"muster/internal/parallel"
	"muster/runtime/store"
	"muster/wire"
)

// A rollout is stored under several keys of one bucket: a record, and blocks that each hold the
// progress of up to [machine.BlockSize] hives. The record's field Blocks lists the current version
// of every block, and changed blocks are written in one atomic batch with the record.

// block is a decoded block with the position at which it was read. Blocks are cached and shared,
// and must not be modified.
type block struct {
	machine.Block
	revision uint64 // revision of the block's key
	epoch    uint64 // the bucket's Epoch at the read; that number changes whenever cached reads may be invalid
}

// matches reports whether b is the current block number n of record r. The ID distinguishes r's
// blocks from those of an earlier rollout of the same name.
func (b *block) matches(r *machine.Record, n int) bool {
	return b.ID == r.BlockID() && b.Version == r.Blocks[n]
}

// hivesOf returns a copy of the hives of all blocks, in order.
func hivesOf(blocks []block) []machine.Hive {
	hives := make([]machine.Hive, 0, len(blocks)*machine.BlockSize)
	for _, b := range blocks {
		hives = append(hives, b.Hives...)
	}
	return hives
}

// indexOf returns the index of the named hive in a list that is sorted by name, or -1 if it is
// absent.
func indexOf(hives []machine.Hive, name string) int {
	if i, ok := slices.BinarySearchFunc(hives, name, func(h machine.Hive, name string) int { return strings.Compare(h.Name, name) }); ok {
		return i
	}
	return -1
}

// readBlocks returns the blocks of record r. It reuses the blocks in cached that are still current
// and reads the others. If the rollout was saved again after r was read, some blocks may be newer
// than r; use verifyBlocks to detect that.
func (f *function) readBlocks(ctx context.Context, name string, r *machine.Record, cached []block) ([]block, error) {
	blocks, epoch := make([]block, len(r.Blocks)), f.Rollouts.Epoch()
	copy(blocks, cached)
	return blocks, parallel.ForEach(len(blocks), parallel.MaxReads, func(n int) error {
		if blocks[n].matches(r, n) && blocks[n].epoch == epoch {
			return nil
		}
		key := wire.RolloutBlockKey(name, n)
		stored, err := store.Read(ctx, f.Rollouts, key)
		if err != nil {
			return err
		}
		b, err := machine.DecodeBlock(stored.Value)
		// r.Hives is the number of hives in all blocks together.
		if err == nil && b.ID == r.BlockID() && len(b.Hives) != min(r.Hives-n*machine.BlockSize, machine.BlockSize) {
			err = errors.New("the number of hives in the block does not match the rollout's record")
		}
		if stored.Key = key; err != nil {
			return store.Corrupt(wire.BucketRollouts, stored, err)
		}
		blocks[n] = block{b, stored.Revision, epoch}
		return nil
	})
}

// verifyBlocks returns a CorruptRecord error unless every block has the ID and the version that r
// lists.
func verifyBlocks(name string, r *machine.Record, blocks []block) error {
	for n, b := range blocks {
		if !b.matches(r, n) {
			return store.Corrupt(wire.BucketRollouts, store.Revision{Key: wire.RolloutBlockKey(name, n), Revision: b.revision},
				errors.New("the block's ID or version does not match the rollout's record"))
		}
	}
	return nil
}

// initialBlockWrites returns the writes that store the hives of a new rollout. They overwrite the
// blocks of any earlier rollout of the same name, and delete its surplus blocks.
func (f *function) initialBlockWrites(ctx context.Context, name string, r *machine.Record, hives []machine.Hive) ([]store.Entry, error) {
	earlier := make([]block, len(r.Blocks))
	err := parallel.ForEach(len(earlier), parallel.MaxReads, func(n int) error {
		stored, err := store.Read(ctx, f.Rollouts, wire.RolloutBlockKey(name, n))
		earlier[n].revision = stored.Revision
		return err
	})
	if err != nil {
		return nil, err
	}
	surplus, err := f.blockDeletions(ctx, name, len(earlier))
	return append(changedBlockWrites(name, r, earlier, hives), surplus...), err
}

// changedBlockWrites returns the writes for the blocks in which hives differs from stored, and
// increments the versions of those blocks in r.
func changedBlockWrites(name string, r *machine.Record, stored []block, hives []machine.Hive) (writes []store.Entry) {
	r.Blocks = slices.Clone(r.Blocks)
	for n, chunk := range slices.Collect(slices.Chunk(hives, machine.BlockSize)) {
		if stored[n].matches(r, n) && slices.Equal(chunk, stored[n].Hives) {
			continue
		}
		r.Blocks[n]++
		value := machine.Encode(machine.Block{ID: r.BlockID(), Version: r.Blocks[n], Hives: chunk})
		writes = append(writes, replacement(wire.RolloutBlockKey(name, n), stored[n].revision, value))
	}
	return writes
}

// replacement returns a compare-and-set write of key, which must be at expectedRevision (0 for a
// new key). Its rollup header purges the key's earlier revisions, of which the bucket would
// otherwise retain 256.
func replacement(key string, expectedRevision uint64, value []byte) store.Entry {
	e := store.Entry{Key: key, Follows: expectedRevision, Value: value, Header: map[string][]string{}}
	if expectedRevision != 0 {
		e.Header[wire.HeaderRollup] = []string{wire.RollupSubject}
	}
	return e
}

// tombstoneTTL is how long the delete marker of a key is retained.
const tombstoneTTL = 10 * time.Minute

// deletion returns a compare-and-set write that deletes key. After tombstoneTTL nothing of the key
// remains.
func deletion(key string, expectedRevision uint64) store.Entry {
	e := replacement(key, expectedRevision, nil)
	e.Header[wire.HeaderKVOperation], e.TTL = []string{wire.KVDelete}, tombstoneTTL
	return e
}

// blockDeletions returns the writes that delete a rollout's blocks, starting at block number first.
// It reads keys until one is absent instead of taking the count from the record, which may be
// corrupt.
func (f *function) blockDeletions(ctx context.Context, name string, first int) (writes []store.Entry, err error) {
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

// readHives reads the hives of record r. If the rollout was saved again after r was read, some
// hives may show progress that is newer than r.
func (f *function) readHives(ctx context.Context, name string, r *machine.Record) ([]machine.Hive, error) {
	blocks, err := f.readBlocks(ctx, name, r, nil)
	return hivesOf(blocks), err
}
