package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"muster/wire"
)

// Log is the store's interface to a key-value bucket: ordered revisions of keys, and conditional writes.
// Revision numbers are sequence numbers of the whole bucket, so those of one key are increasing but not
// consecutive. Package kv implements Log on JetStream, and [Memory] implements it for tests.
//
// A method fails with [*Conflict], [ErrUnacknowledged], [ErrGone], or a [*wire.Error], which the store
// passes on to its caller. The store treats any other error as transient and retries.
type Log interface {
	// Bucket returns the bucket's name.
	Bucket() string
	// Epoch returns a number that changes whenever earlier reads may have become invalid, for
	// example because the bucket was recreated or purged, or the connection was lost.
	Epoch() uint64
	// MaxValue returns the size in bytes of the largest value that can be stored.
	MaxValue() int
	// Last reads the latest revision of key from the leader. Its Revision is 0 if there is none.
	Last(ctx context.Context, key string) (Revision, error)
	// Confirm validates cached revisions of all keys with a single request to the leader. It passes
	// callback a function that reports whether rev, which must have been read in the current Epoch,
	// was still the latest revision of key at some time after Confirm was called. It passes nil if
	// it cannot find out. callback must not block.
	Confirm(callback func(unchanged func(key string, rev uint64) bool))
	// After reads the oldest retained revision of key that is newer than rev. Its Revision is 0 if
	// there is none.
	After(ctx context.Context, key string, rev uint64) (Revision, error)
	// At reads a revision by number. It returns [ErrGone] if the revision is no longer stored.
	At(ctx context.Context, rev uint64) (Revision, error)
	// Write stores entries atomically under consecutive revisions and returns the last revision. It
	// fails with [*Conflict] if the latest revision of any entry's key differs from the entry's
	// Follows.
	Write(ctx context.Context, entries []Entry) (uint64, error)
	// Send is the asynchronous form of Write for a single entry. callback is called once with the
	// outcome and must not block.
	Send(entry Entry, callback func(uint64, error))
	// Keys returns the sorted keys of the bucket's records, including deleted ones. It omits
	// auxiliary keys, such as those of idempotency records.
	Keys(ctx context.Context) ([]string, error)
}

// Revision is one stored revision of a key.
type Revision = wire.Revision

// Entry is a conditional write of one key.
type Entry struct {
	Key     string
	Value   []byte
	Header  map[string][]string
	Follows uint64        // expected latest revision of the key; 0 if the key must have none
	TTL     time.Duration // 0 for no expiry

	// Beside requires space for the new value beside the old one, and so makes the write fail in a
	// full bucket. Without it, a full bucket may still accept a value that is no larger than the
	// value it replaces.
	Beside bool

	// Unconditional ignores Follows. It suits a key that is only written together with a document,
	// whose own condition then orders the writes.
	Unconditional bool
}

// Conflict reports that a key was not at the revision that a write expected. Nothing was written.
// Found is the current revision of the conflicting key, or 0 if the server did not report it.
type Conflict struct{ Found uint64 }

func (c *Conflict) Error() string {
	return fmt.Sprintf("another write came first, at revision %d", c.Found)
}

var (
	// ErrUnacknowledged reports that a write was not acknowledged. It may be stored already, later or
	// never.
	ErrUnacknowledged = errors.New("write was not acknowledged")
	// ErrGone reports that a revision is no longer stored.
	ErrGone = errors.New("revision no longer stored")
)

// Read reads the latest revision of key from the leader, for data that no [Store] manages. It
// retries transient failures for up to retryBudget.
func Read(ctx context.Context, log Log, key string) (rev Revision, err error) {
	return withRetries(ctx, log, func(ctx context.Context) (Revision, error) { return log.Last(ctx, key) })
}

// KeptRevisions is the number of revisions per key that a bucket of records retains.
const KeptRevisions = 256

// Before reads the revision of r's key that preceded r. previous.Revision is 0 if there was none.
// retained is false if the previous revision is no longer stored or cannot be determined.
//
// A revision written by Muster names its predecessor in the ce-previous header. Revisions are also
// copied to a stream as events. If some never reached that stream, Muster writes the key again, and
// the new revision's ce-instead header names the last of them. Before then returns the revision
// that ce-instead names. A revision written manually has neither header, so Before searches the
// bucket.
func Before(ctx context.Context, log Log, r Revision) (previous Revision, retained bool, err error) {
	if r.Purge { // r erased the key's history
		return previous, false, nil
	}
	if header := cmp.Or(r.First(wire.HeaderCEInstead), r.First(wire.HeaderCEPrevious)); header != "" {
		n, err := strconv.ParseUint(header, 10, 64)
		if err != nil || n == 0 {
			return previous, err == nil, nil
		}
		previous, err = ReadAt(ctx, log, n)
		if errors.Is(err, ErrGone) || err == nil && previous.Key != r.Key {
			return Revision{}, false, nil
		}
		return previous, err == nil, err
	}
	if previous, err = LastBefore(ctx, log, r.Key, r.Revision); err != nil || previous.Revision != 0 {
		return previous, err == nil, err
	}
	n := 0
	for next := r; next.Revision != 0 && n < KeptRevisions; n++ {
		if next, err = readAfter(ctx, log, r.Key, next.Revision); err != nil {
			return previous, false, err
		}
	}
	return previous, n < KeptRevisions, nil // with a full history, a predecessor may have been evicted
}

// LastBefore reads the newest stored revision of key whose number is less than before. Its Revision
// is 0 if there is none.
func LastBefore(ctx context.Context, log Log, key string, before uint64) (found Revision, err error) {
	// Invariant: the result is the variable found, or lies between found and before. Most keys were
	// written recently, so search backwards in growing steps until the first hit, and then bisect.
	for step := uint64(1); found.Revision+1 < before; {
		at := found.Revision + (before-found.Revision-1)/2
		if found.Revision == 0 {
			at = before - 1 - min(step, before-1)
			step *= 4
		}
		r, err := readAfter(ctx, log, key, at)
		if err != nil {
			return found, err
		}
		if r.Revision != 0 && r.Revision < before {
			found = r
		} else {
			before = at + 1
		}
	}
	return found, nil
}

// ReadAt reads a revision by number, retrying like [Read]. It returns [ErrGone] if the revision is
// no longer stored.
func ReadAt(ctx context.Context, log Log, revision uint64) (r Revision, err error) {
	return withRetries(ctx, log, func(ctx context.Context) (Revision, error) { return log.At(ctx, revision) })
}

// readAfter is [Log.After] with retries.
func readAfter(ctx context.Context, log Log, key string, revision uint64) (r Revision, err error) {
	return withRetries(ctx, log, func(ctx context.Context) (Revision, error) { return log.After(ctx, key, revision) })
}

// First reads the oldest stored revision of key. Its Revision is 0 if there is none.
func First(ctx context.Context, log Log, key string) (Revision, error) {
	return readAfter(ctx, log, key, 0)
}

// Between calls visit for each revision of key in the range (after, last], in order. It returns
// [ErrGone] if some of those revisions have been evicted from the key's history.
func Between(ctx context.Context, log Log, key string, after, last uint64, visit func(Revision)) error {
	for after < last {
		r, err := readAfter(ctx, log, key, after)
		if err != nil {
			return err
		}
		if r.Revision == 0 || r.Revision > last {
			return ErrGone
		}
		// If r's predecessor is not the revision numbered after, there may be a gap. The oldest
		// revisions are evicted first, so nothing is missing if that revision is still stored.
		if r.First(wire.HeaderCEPrevious) != strconv.FormatUint(after, 10) {
			if _, err := ReadAt(ctx, log, after); err != nil {
				return err
			}
		}
		visit(r)
		after = r.Revision
	}
	return nil
}
