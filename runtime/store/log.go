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

// Log is what the store asks of a bucket: the revisions of its keys, in order, and writes that name the revision they
// follow. The product runs on JetStream (package runtime), tests of functions on [Memory].
//
// Failures are [*Conflict], [ErrUnsure], [ErrGone] or a [*wire.Error] that is passed on to callers.
type Log interface {
	// Bucket is the bucket's name.
	Bucket() string
	// Epoch changes whenever what was read before may no longer hold: the bucket was made anew, or the link was down.
	Epoch() uint64
	// MaxValue is the size in bytes of the largest value that can be stored.
	MaxValue() int
	// Last reads the last revision of key from the leader; Revision 0 when there is none.
	Last(ctx context.Context, key string) (Revision, error)
	// Confirm tells, for all keys at once, what has not changed: it calls then with a function that tells whether rev, read
	// in the present Epoch, is still the last revision of key as of a moment behind the call; or with nil when it cannot
	// tell now. then must not wait.
	Confirm(then func(unchanged func(key string, rev uint64) bool))
	// After reads the first revision of key behind rev that is still stored; Revision 0 when there is none.
	After(ctx context.Context, key string, rev uint64) (Revision, error)
	// At reads one revision by its number; [ErrGone] when it is no longer stored.
	At(ctx context.Context, rev uint64) (Revision, error)
	// Write stores all entries or none, with successive revisions, and returns the last one. An entry whose key is not
	// at its Follows fails the whole with [*Conflict].
	Write(ctx context.Context, entries []Entry) (uint64, error)
	// Send is Write of one entry that does not wait: then is called once with the outcome, on a goroutine that it must
	// not hold up.
	Send(entry Entry, then func(uint64, error))
	// Keys lists the keys that are one name, in order, markers included.
	Keys(ctx context.Context) ([]string, error)
}

// Revision is one stored revision of a key.
type Revision = wire.Revision

// Entry is one value to write.
type Entry struct {
	Key     string
	Value   []byte
	Header  map[string][]string
	Follows uint64        // the key's last revision, 0 for none
	TTL     time.Duration // 0: for ever
	Beside  bool          // only where there is room beside what it replaces; a full bucket may take what is no larger than that
}

// Conflict says that a key was not at the revision that a write should follow. Nothing was written.
type Conflict struct{ Found uint64 } // Found is the revision of one of the keys, 0 when the server did not say

func (c *Conflict) Error() string {
	return fmt.Sprintf("another write came first, at revision %d", c.Found)
}

var (
	// ErrUnsure says that no answer came: the write may be stored, now or later.
	ErrUnsure = errors.New("no answer to a write")
	// ErrGone says that a revision is no longer stored.
	ErrGone = errors.New("revision no longer stored")
)

// Read reads the last revision of a key from the leader, for what is not kept in a [Store]. It insists for as long as the
// contract allows, and then says why it failed.
func Read(ctx context.Context, log Log, key string) (rev Revision, err error) {
	err = insist(ctx, log, func(ctx context.Context) (err error) {
		rev, err = log.Last(ctx, key)
		return err
	})
	return rev, err
}

// KeptRevisions is how many revisions of a key a bucket of record keeps.
const KeptRevisions = 256

// Before reads the revision of a key that another one followed: Revision 0 when there was none. kept is false when it is no longer
// stored, or nobody can tell. What our writes followed they say themselves; for what was written by hand it is looked for.
func Before(ctx context.Context, log Log, r Revision) (previous Revision, kept bool, err error) {
	if r.Purge {
		return previous, false, nil
	}
	if said := cmp.Or(r.First(wire.HeaderCEInstead), r.First(wire.HeaderCEPrevious)); said != "" {
		n, err := strconv.ParseUint(said, 10, 64)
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
	return previous, n < KeptRevisions, nil // where so many came later, it may have pushed out others
}

// LastBefore reads the last revision of a key before a number; Revision 0 when none is stored.
func LastBefore(ctx context.Context, log Log, key string, before uint64) (found Revision, err error) {
	// What is looked for lies between found and before. Most keys that are asked for were written not long ago.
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

// ReadAt reads one revision by its number, as [Read] reads the last; [ErrGone] when it is no longer stored.
func ReadAt(ctx context.Context, log Log, revision uint64) (r Revision, err error) {
	err = insist(ctx, log, func(ctx context.Context) (err error) {
		r, err = log.At(ctx, revision)
		return err
	})
	return r, err
}

func readAfter(ctx context.Context, log Log, key string, revision uint64) (r Revision, err error) {
	err = insist(ctx, log, func(ctx context.Context) (err error) {
		r, err = log.After(ctx, key, revision)
		return err
	})
	return r, err
}

// First reads the oldest revision of a key that is stored; Revision 0 when there is none.
func First(ctx context.Context, log Log, key string) (Revision, error) {
	return readAfter(ctx, log, key, 0)
}

// Between reads the revisions of a key behind one and up to another, in order; [ErrGone] when newer ones have pushed some out.
func Between(ctx context.Context, log Log, key string, after, last uint64, see func(Revision)) error {
	for after < last {
		r, err := readAfter(ctx, log, key, after)
		if err != nil {
			return err
		}
		if r.Revision == 0 || r.Revision > last {
			return ErrGone
		}
		if r.First(wire.HeaderCEPrevious) != strconv.FormatUint(after, 10) { // the oldest go first: while this one is there, none is missing
			if _, err := ReadAt(ctx, log, after); err != nil {
				return err
			}
		}
		see(r)
		after = r.Revision
	}
	return nil
}
