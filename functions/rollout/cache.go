package rollout

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"muster/functions/rollout/machine"
	"muster/internal/ctxtime"
	"muster/runtime/index"
	"muster/runtime/store"
	"muster/wire"
)

// driverCache is the data that a replica keeps in memory while it drives rollouts. Most of it is a
// compact copy of every hive's declaration and report. Each reconcile pass must check all hives of
// its rollout, because any of them may go out of sync at any time, and sending a status request for
// each would take seconds. The buckets are not read until the cache is first used.
type driverCache struct {
	declared      *bucketCache[machine.Declared]
	reported      *bucketCache[machine.Reported]
	now           func() time.Time
	blocks        sync.Map // by rollout name: the last read []block
	errorLoggedAt sync.Map // by rollout name: the time.Time when an error was last logged
	// superseded maps a halted rollout's name to the supersededResult of the last search for later
	// rollouts that have taken over its hives.
	superseded sync.Map
	used       atomic.Bool // set on use; cleared once a minute by evictIdleCache
}

func newDriverCache(deps Deps) *driverCache {
	return &driverCache{
		declared: newBucketCache(deps.Wanted, machine.DecodeDeclared),
		reported: newBucketCache(deps.Reported, machine.DecodeReported), now: deps.Now,
	}
}

// evictIdleCache frees the cache's memory when it has not been used for a minute. It runs until ctx
// ends.
func (f *function) evictIdleCache(ctx context.Context) {
	for ctxtime.Sleep(ctx, time.Minute) {
		// Clear the per-rollout entries even if the cache is in use. Otherwise those of ended
		// rollouts would stay for as long as this replica runs any other rollout.
		f.cache.Load().blocks.Clear()
		f.cache.Load().superseded.Clear()
		if !f.cache.Load().used.Swap(false) {
			f.cache.Store(newDriverCache(f.Deps))
		}
	}
}

// syncTimeout is how long a pass waits for the cache to catch up with the buckets. After a timeout
// the cache keeps loading in the background.
const syncTimeout = 2 * time.Second

// observe sets pass.Now, and pass.Sights to one observation of each hive of the reconcile pass. The
// observations reflect every write that completed before the call. Reports are synced before
// declarations, so that no report refers to a declaration revision that is not cached yet.
func (c *driverCache) observe(ctx context.Context, pass *machine.Pass) error {
	c.used.Store(true)
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	now, agents := c.now(), pass.Plan.Observer()
	if err := cmp.Or(c.reported.Sync(ctx), c.declared.Sync(ctx)); err != nil {
		return err
	}
	pass.Now, pass.Sights = machine.Millis(now.UnixMilli()), slices.Grow(pass.Sights[:0], len(pass.Hives))
	for i := range pass.Hives {
		name := pass.Hives[i].Name
		pass.Sights = append(pass.Sights, agents.Observe(&pass.Hives[i], c.declared.get(name), c.reported.get(name), now))
	}
	return nil
}

// bucketCache is an in-memory copy of a bucket that has one key per hive or per rollout, with the
// values decoded to T. Keys that are not valid names hold other data, and are left out. Call Sync to
// bring the copy up to date.
type bucketCache[T any] struct {
	*index.Index
	values sync.Map          // name to *machine.Stored[T]
	absent machine.Stored[T] // zero value, returned for an absent key
}

func newBucketCache[T any](bucket store.Log, decode func([]byte) (T, error)) *bucketCache[T] {
	b := &bucketCache[T]{}
	b.Index = index.New(bucket, func(r wire.Revision) {
		if r.Absent() || !wire.ValidName(r.Key) {
			b.values.Delete(r.Key)
			return
		}
		stored := &machine.Stored[T]{Revision: r.Revision, Time: r.Time}
		stored.Unreadable = store.CatchPanic(func() (err error) { stored.Value, err = decode(r.Value); return err }) != nil
		b.values.Store(r.Key, stored)
	})
	return b
}

// get returns the cached value of a key. The caller must not modify it.
func (b *bucketCache[T]) get(key string) *machine.Stored[T] {
	if stored, ok := b.values.Load(key); ok {
		return stored.(*machine.Stored[T])
	}
	return &b.absent
}
