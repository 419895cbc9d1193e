package host

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"muster/internal/ctxtime"
	"muster/internal/fn/keytree"
	"muster/internal/parallel"
	"muster/internal/reserve"
	"muster/runtime/store"
	"muster/wire"
)

// This file moves the tail into the key index. One atomic write stores the new nodes and replaces the root,
// provided that the root is unchanged, so any replica may do it, and may crash at any point.

const (
	// indexLag is the length of the tail, in revisions, from which the index is updated.
	indexLag      = 128
	indexInterval = 500 * time.Millisecond
	// indexStandby is how long a standby leaves the index to the preferred writer, which may be of a release
	// that keeps none.
	indexStandby = 3 * time.Second
	// A step reads the tail until it has indexStepKeys, or for indexStepTime, and then saves its progress.
	indexStepKeys = 20_000
	indexStepTime = 10 * time.Second
)

type indexer struct {
	*keyIndex
	seen    uint64 // the revision of the root that was last read or written
	cleaned uint64 // that of the last root whose obsolete nodes were purged
}

// maintain updates the index until ctx ends. It sends no requests while the bucket does not change.
func (x *keyIndex) maintain(ctx context.Context) {
	w := indexer{keyIndex: x}
	var checked, epoch uint64 // the bucket's last revision and epoch when the index was last up to date

	for pause := indexInterval; ctxtime.Sleep(ctx, pause); {
		pause = indexInterval
		if current := x.bucket.Epoch(); current != epoch {
			checked, epoch = 0, current
		}
		last := x.bucket.LastPoll().Last
		if x.bucket.Usable() != nil || last < checked+indexLag && x.damaged.Load() == 0 {
			continue
		}

		through, err := w.update(ctx)
		if _, hasLost := errors.AsType[*store.Conflict](err); hasLost || errors.Is(err, keytree.ErrDamaged) {
			err = nil // the next update finds another root, or starts over
		}
		if ctx.Err() == nil {
			x.problems.attempted("index", "indexing the keys", err)
		}

		checked = through
		if through == 0 {
			pause = indexStandby
		}
	}
}

// update returns the revision up to which nothing is left to do. That is 0 after a failure, and while
// another replica is at work.
func (w *indexer) update(ctx context.Context) (through uint64, err error) {
	w.isUpdating.Store(true)
	defer w.isUpdating.Store(false)

	for hasMore := true; hasMore && err == nil; {
		through, hasMore, err = w.step(ctx)
	}
	return through, err
}

// isStale reports whether most entries are of keys that are gone. The index misses a deletion whose
// tombstone is erased before it is read.
func (r indexRoot) isStale(bucket extent) bool {
	return uint64(r.tree.Count()) > 3*bucket.subjects+fewKeys
}

func (w *indexer) step(ctx context.Context) (through uint64, hasMore bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	epoch, damaged := w.bucket.Epoch(), w.damaged.Load()
	root, err := w.readRoot(ctx)
	if err != nil {
		return 0, false, err
	}
	bucket, err := w.extent(ctx)
	if err != nil {
		return 0, false, err
	}

	if root.revision != 0 && (w.damaged.Load() == root.revision || root.isStale(bucket)) {
		w.log.Info("rebuilding the key index")
		return 0, true, w.bucket.Purge(ctx, indexPrefix+"*", root.revision)
	}
	w.damaged.CompareAndSwap(damaged, 0)

	isTended := root.revision != w.seen && !w.preferred.Load()
	w.seen = root.revision
	switch {
	case bucket.subjects <= fewKeys:
		return bucket.last, false, nil
	case root.lag(bucket) < indexLag:
		return root.Through, false, nil
	case isTended:
		return 0, false, nil
	}

	collect := w.collectFromTail
	if root.prefersListing(bucket) {
		collect = w.collectFromListing
	}
	batch, err := collect(ctx, root, bucket)
	if err == nil && batch.through > root.Through {
		err = w.save(ctx, root, batch, epoch)
	}
	if errors.Is(err, keytree.ErrDamaged) {
		w.damaged.Store(w.seen)
	}
	if err != nil {
		return 0, false, err
	}
	return bucket.last, batch.hasMore, nil
}

// indexBatch holds the changes that bring an index up to a revision.
type indexBatch struct {
	changes []keytree.Entry
	through uint64
	hasMore bool
}

func (w *indexer) collectFromTail(ctx context.Context, root indexRoot, bucket extent) (indexBatch, error) {
	ctx, cancel := context.WithTimeout(ctx, indexStepTime)
	defer cancel()

	t := newTail(root.Through, 0)
	var isAtEnd bool
	var err error
	for !isAtEnd && err == nil && len(t.last) < indexStepKeys {
		isAtEnd, err = w.extend(ctx, t, bucket)
	}

	if len(t.last) == 0 { // otherwise the next step meets the error, if it persists
		return indexBatch{}, err
	}
	return indexBatch{changes: t.changes(), through: t.through, hasMore: !isAtEnd}, nil
}

// collectFromListing takes the keys and the revision from the same reply, so they match even if its
// server lags.
func (w *indexer) collectFromListing(ctx context.Context, root indexRoot, _ extent) (indexBatch, error) {
	name := w.bucket.Bucket()
	stream, err := w.bus.Account().Link().JS.Stream(ctx, wire.BucketStream(name))
	if err != nil {
		return indexBatch{}, err
	}
	info, err := stream.Info(ctx, jetstream.WithSubjectFilter(wire.KeySubject(name, "*")))
	if err != nil {
		return indexBatch{}, err
	}

	var keys []string
	for subject := range info.State.Subjects {
		keys = append(keys, wire.SubjectKey(name, subject))
	}
	slices.Sort(keys)

	indexed, err := keytree.Page(ctx, w.readNode, root.tree, nil, "", math.MaxInt)
	return indexBatch{changes: keytree.Diff(indexed, keys), through: info.State.LastSeq}, err
}

// save applies a batch, which was read in the given epoch of the bucket. Only the last of its writes
// advances the root's Through.
func (w *indexer) save(ctx context.Context, root indexRoot, batch indexBatch, epoch uint64) error {
	for {
		if err := w.purgeObsolete(ctx, root); err != nil {
			return err
		}
		if root.Through == batch.through {
			return nil
		}

		update, err := keytree.Apply(ctx, w.readNode, root.tree, batch.changes, nuid.Next())
		if err != nil {
			return err
		}
		root.tree, root.Node, root.Obsolete = update.Root, update.Root.Encode(), update.Obsolete
		batch.changes = update.Rest
		if len(batch.changes) == 0 {
			root.Through = batch.through
		}

		if w.bucket.Epoch() != epoch {
			return &store.Conflict{}
		}
		root.revision, err = w.write(ctx, root, update.Added)
		if err != nil {
			return err
		}
		w.seen = root.revision
	}
}

// write replaces the root that has root.revision, and returns the new revision.
func (w *indexer) write(ctx context.Context, root indexRoot, nodes map[string]keytree.Node) (uint64, error) {
	value, err := encode("the key index", root)
	if err != nil {
		return 0, err
	}

	var entries []store.Entry
	for id, node := range nodes {
		entries = append(entries, store.Entry{Key: indexPrefix + id, Value: node.Encode(), Unconditional: true})
	}
	entries = append(entries, following(wire.Revision{Revision: root.revision}, replacement(indexRootKey, value)))

	// The owner of a full bucket needs the list to find records to delete.
	need := reserve.Demand{Amount: amountOf(entries), Deletes: true}
	room := &spaceClaim{space: w.space}
	defer room.end(true)
	for room.add(need, 0) != nil {
		if err := w.space.await(ctx, need); err != nil {
			return 0, err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, fireTimeout)
	defer cancel()
	return w.bucket.Write(ctx, entries)
}

func (w *indexer) purgeObsolete(ctx context.Context, root indexRoot) error {
	if w.cleaned == root.revision {
		return nil
	}

	err := parallel.ForEach(len(root.Obsolete), maxPurges, func(i int) error {
		return w.bucket.Purge(ctx, indexPrefix+root.Obsolete[i], root.revision)
	})
	if err == nil {
		w.cleaned = root.revision
	}
	return err
}
