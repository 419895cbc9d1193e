package host

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/fn/keytree"
	"muster/internal/scan"
	"muster/runtime/store"
	"muster/wire"
)

// This file reads the records' keys in sorted order. JetStream can only list all subjects at once, which
// blocks the bucket's writes and one of the server's few API workers. A large bucket therefore holds an
// index of its keys up to some revision, and a reader adds the revisions that follow: the tail.
//
// The index is derived from the bucket (key_indexer.go), so it does not matter which release wrote the
// records. It has every key that has a record, and may have some that were deleted.

const (
	indexPrefix  = "_keys."
	indexRootKey = indexPrefix + "root"

	// fewKeys are always listed by JetStream, and more than maxListed never are.
	fewKeys, maxListed = 2000, 50_000
	// listedPerRead keys are listed at no more cost than one revision is read.
	listedPerRead = 8

	// The tail is read with up to maxTailReads concurrent requests, whose replies have about tailReadBytes.
	minTailReads, maxTailReads = 8, 128
	tailReadBytes              = 4 << 20
	tailSpan                   = 32 // revisions for each of those requests, in one step

	maxTailKeys = 50_000
	// tailPatience is how long a request reads the tail. The next one continues from there.
	tailPatience = 3 * time.Second
)

// extent says what a bucket holds.
type extent struct {
	first, last uint64 // revisions
	subjects    uint64 // of records, and of all other kinds of key
}

func (h *host) extent(ctx context.Context) (extent, error) {
	info, err := h.bus.Account().Info(ctx, wire.BucketStream(h.bucket.Bucket()))
	if err != nil {
		return extent{}, err
	}
	if info == nil {
		return extent{}, wire.Errorf(wire.Unavailable, "bucket %s is missing", h.bucket.Bucket()).With("reason", wire.BucketMissing)
	}
	return extent{first: info.State.FirstSeq, last: info.State.LastSeq, subjects: info.State.NumSubjects}, nil
}

// recordAfter returns the first revision of any record above after. It reads the
// bucket's first message by its number, because JetStream visits all subjects for a search from there.
func (h *host) recordAfter(ctx context.Context, bucket extent, after uint64) (wire.Revision, error) {
	if after < bucket.first {
		r, err := store.ReadAt(ctx, h.bucket, bucket.first)
		if !errors.Is(err, store.ErrGone) && (err != nil || isRecordKey(r.Key)) {
			return r, err
		}
		after = bucket.first
	}
	return h.bucket.After(ctx, "*", after)
}

// indexRoot is the value of indexRootKey. The zero value stands for a bucket without an index.
type indexRoot struct {
	Through  uint64   `json:"through"`  // the index reflects all revisions up to this one
	Node     []byte   `json:"node"`     // tree, encoded
	Obsolete []string `json:"obsolete"` // replaced nodes, which the writer may not have lived to purge

	revision uint64
	tree     keytree.Node
}

// lag returns how many revisions follow the index, at most.
func (r indexRoot) lag(bucket extent) uint64 { return bucket.last - min(r.Through, bucket.last) }

// maxKeys returns an upper bound on the number of the bucket's records.
func (r indexRoot) maxKeys(bucket extent) uint64 {
	return min(bucket.subjects, uint64(r.tree.Count())+r.lag(bucket))
}

// prefersListing reports whether listing all keys costs less than reading the tail.
func (r indexRoot) prefersListing(bucket extent) bool {
	return r.maxKeys(bucket) <= min(max(listedPerRead*r.lag(bucket), fewKeys), maxListed)
}

type keyIndex struct {
	*host
	own        *ownKeys
	tail       chan *tail    // holds the requests' tail while none of them uses it
	damaged    atomic.Uint64 // the revision of a root whose tree cannot be read
	isUpdating atomic.Bool
}

func newKeyIndex(h *host) *keyIndex {
	x := &keyIndex{host: h, own: &ownKeys{}, tail: make(chan *tail, 1)}
	x.tail <- newTail(0, 0)
	return x
}

// readRoot returns the root of an empty index in place of a damaged one.
func (x *keyIndex) readRoot(ctx context.Context) (indexRoot, error) {
	stored, err := store.Read(ctx, x.bucket, indexRootKey)
	if err != nil || stored.Revision == 0 {
		return indexRoot{}, err
	}

	var root indexRoot
	malformed := json.Unmarshal(stored.Value, &root)
	if malformed == nil {
		root.tree, malformed = keytree.Decode(root.Node)
	}
	if malformed != nil || root.Through >= stored.Revision || x.damaged.Load() == stored.Revision {
		x.damaged.Store(stored.Revision)
		root = indexRoot{}
	}

	root.revision = stored.Revision
	return root, nil
}

func (x *keyIndex) readNode(ctx context.Context, id string) (keytree.Node, error) {
	stored, err := store.Read(ctx, x.bucket, indexPrefix+id)
	if err != nil {
		return keytree.Node{}, err
	}
	if stored.Absent() {
		return keytree.Node{}, keytree.ErrDamaged
	}
	return keytree.Decode(stored.Value)
}

// keysFrom returns sorted tokens that include the first count above after, if there are as many.
func (x *keyIndex) keysFrom(ctx context.Context, after string, count int) ([]string, error) {
	for {
		root, err := x.readRoot(ctx)
		if err != nil {
			return nil, err
		}
		bucket, err := x.extent(ctx)
		if err != nil {
			return nil, err
		}
		if root.prefersListing(bucket) {
			return x.bucket.Keys(ctx)
		}

		root, changes, err := x.catchUp(ctx, root, bucket)
		if err != nil {
			return nil, err
		}
		keys, err := keytree.Page(ctx, x.readNode, root.tree, changes, after, count)
		if !errors.Is(err, keytree.ErrDamaged) {
			return keys, err
		}

		// Usually the root has just been replaced, and this has no effect.
		x.damaged.Store(root.revision)
	}
}

// catchUp returns a recent root, and the changes that complete it at least up to bucket.last.
func (x *keyIndex) catchUp(ctx context.Context, root indexRoot, bucket extent) (indexRoot, []keytree.Entry, error) {
	ctx, cancel := context.WithTimeout(ctx, tailPatience)
	defer cancel()

	var t *tail
	select {
	case t = <-x.tail:
		defer func() { x.tail <- t }()
	case <-ctx.Done():
		return root, nil, x.errBehind(root, bucket, ctx.Err())
	}

	// A key's revisions can be trimmed just before they are read, but only if it has newer ones, and
	// those stay for trimAge. So the tail is complete if nothing was written during a round, or if
	// the next round has read those writes in time.
	var previousRound time.Time
	for round := time.Now(); ; {
		t.rebase(root.Through, x.bucket.Epoch())
		if len(t.last) >= maxTailKeys {
			return root, nil, x.errBehind(root, bucket, nil)
		}
		isAtEnd, err := x.extend(ctx, t, bucket)
		if err != nil {
			return root, nil, x.errBehind(root, bucket, err)
		}

		if !isAtEnd { // the preferred writer need not read its own writes, and may have indexed them by now
			current, err := x.readRoot(ctx)
			if err != nil {
				return root, nil, x.errBehind(root, bucket, err)
			}
			root = current
			continue
		}
		if time.Since(previousRound) < trimAge {
			return root, t.changes(), nil
		}

		previousRound, round = round, time.Now()
		current, err := x.extent(ctx)
		if err != nil || current.last == bucket.last {
			return root, t.changes(), err
		}
		bucket = current
	}
}

func (x *keyIndex) errBehind(root indexRoot, bucket extent, cause error) error {
	if err := x.bucket.Usable(); err != nil {
		return err
	}
	return wire.Errorf(wire.Busy, "function %s has indexed its keys up to revision %d of %d; try again, and if that number does not rise, see muster function status %[1]s",
		x.def.Name, root.Through, bucket.last).Because(cause)
}

// tail holds the last change of each record among the revisions in the range (from, through].
type tail struct {
	from, through uint64
	epoch         uint64 // of the bucket
	reads         uint64 // how many concurrent requests the next step makes
	last          map[string]keyChange
}

type keyChange struct {
	revision  uint64
	isDeleted bool
}

func newTail(from, epoch uint64) *tail {
	return &tail{from: from, through: from, epoch: epoch, reads: 2 * minTailReads, last: map[string]keyChange{}}
}

// rebase lets t begin at another revision, and keeps what is still valid.
func (t *tail) rebase(from, epoch uint64) {
	if epoch != t.epoch || from < t.from || from >= t.through {
		*t = *newTail(from, epoch)
		return
	}

	t.from = from
	maps.DeleteFunc(t.last, func(_ string, c keyChange) bool { return c.revision <= from })
}

func (t *tail) changes() []keytree.Entry {
	entries := make([]keytree.Entry, 0, len(t.last))
	for _, key := range slices.Sorted(maps.Keys(t.last)) {
		entries = append(entries, keytree.Entry{Key: key, Removed: t.last[key].isDeleted})
	}
	return entries
}

// extend adds the next revisions to t, and reports whether it has all up to bucket.last. t.through is
// always a revision that was read, because a reply without one may come from a deposed leader.
func (x *keyIndex) extend(ctx context.Context, t *tail, bucket extent) (isAtEnd bool, err error) {
	if t.through >= bucket.last {
		return true, nil
	}

	var bytes atomic.Uint64
	next := func(ctx context.Context, after uint64) (wire.Revision, error) {
		if r, isKnown := x.own.recordAfter(after, x.bucket.Epoch()); isKnown {
			return r, nil
		}
		r, err := x.recordAfter(ctx, bucket, after)
		bytes.Add(uint64(len(r.Value)))
		return wire.Revision{Key: strings.Clone(r.Key), Revision: r.Revision, Marker: r.Marker}, err
	}
	revisions, err := scan.ReadWith(ctx, next, t.through, min(bucket.last, t.through+t.reads*tailSpan), t.reads)
	if len(revisions) == 0 {
		return err == nil, err
	}

	for _, r := range revisions {
		t.last[r.Key] = keyChange{revision: r.Revision, isDeleted: r.Marker}
		t.through = r.Revision
	}

	// Reads must outnumber the writers to catch up with them, but are wasted where few revisions are left.
	found := uint64(len(revisions))
	t.reads = max(min(found/2, tailReadBytes*found/(bytes.Load()+1), maxTailReads), minTailReads)
	return t.through >= bucket.last, nil
}
