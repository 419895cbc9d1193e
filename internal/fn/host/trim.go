package host

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/reserve"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file removes old revisions of records from the bucket, once the events stream has copied them.
// A key keeps its last two, because the registry reads a reaction's previous record from the bucket.
//
// JetStream purges a key by scanning the messages between its revisions, while the bucket's writes wait.
// The trimmer therefore takes only as much of the time as the bucket's size calls for.

const (
	// trimAge is how long a revision stays after it was copied. The store needs it for that long to find
	// out whether an unacknowledged write was stored; without it, the outcome would be unknown.
	trimAge = 2 * time.Second
	// trimFrom is the size below which a bucket keeps its history, and trimBusyFrom that below which
	// busy keys do. JetStream limits their history at less cost.
	trimFrom, trimBusyFrom = 1 << 20, 16 << 20
	keptRevisions          = 2
)

// effort says how hard the trimmer works. The zero value means not at all.
type effort struct {
	minRevisions uint64        // keys with fewer are left alone
	busyKeys     bool          // keys that have changed within trimAge are trimmed too
	deletedKeys  bool          // a deleted key keeps only its tombstone
	rest         int64         // after each purge, as a multiple of its duration
	interval     time.Duration // between two passes
}

func effortFor(bucket reserve.Usage) effort {
	switch {
	case bucket.Limit > 0 && bucket.Bytes > bucket.Limit*2/3: // it would have grown by now if it could
		return effort{minRevisions: keptRevisions + 1, busyKeys: true, deletedKeys: true}
	case bucket.Bytes > trimBusyFrom:
		return effort{minRevisions: 2 * keptRevisions, busyKeys: true, rest: 2, interval: time.Second}
	case bucket.Bytes > trimFrom:
		return effort{minRevisions: 2 * keptRevisions, rest: 9, interval: 5 * time.Second}
	}
	return effort{}
}

// trimBound returns the revision up to which a key can be purged, or 0. last is the key's last revision,
// and settled is the result of [horizon.advance].
func (e effort) trimBound(last wire.Revision, settled uint64) uint64 {
	isBusy := last.Revision > settled
	switch previous, _ := strconv.ParseUint(last.First(wire.HeaderCEPrevious), 10, 64); {
	case last.Revision == 0, isBusy && !e.busyKeys:
		return 0
	case previous == 0 || previous > last.Revision: // it was written by hand
		return min(last.Revision-1, settled)
	case last.Marker && e.deletedKeys && !isBusy:
		return last.Revision - 1
	default:
		return min(previous-1, settled)
	}
}

// horizon tracks up to which revision the bucket's history is no longer needed.
type horizon struct {
	era     [2]uint64 // of the events stream's position, and of the bucket's revisions
	recent  []copiedAt
	settled uint64
}

type copiedAt struct {
	revision uint64
	at       time.Time
}

// advance takes the revision up to which the bucket is copied now, and returns that of age ago.
func (h *horizon) advance(copied uint64, era [2]uint64, now time.Time, age time.Duration) uint64 {
	if era != h.era || copied < h.settled {
		*h = horizon{era: era}
	}
	if n := len(h.recent); n == 0 || now.Sub(h.recent[n-1].at) >= pollInterval {
		h.recent = append(h.recent, copiedAt{copied, now})
	}
	for ; len(h.recent) > 0 && now.Sub(h.recent[0].at) >= age; h.recent = h.recent[1:] {
		h.settled = min(h.recent[0].revision, copied)
	}
	return h.settled
}

type trimmer struct {
	*space
	horizon horizon
}

// pass identifies the conditions of a pass over all keys. Repeating it would remove nothing.
type pass struct {
	settled uint64
	era     [2]uint64
	effort  effort
}

// run trims until ctx ends.
func (t *trimmer) run(ctx context.Context) {
	var done pass
	var listedAt time.Time
	var listing time.Duration // how long the last list of the keys took
	for ctxtime.Sleep(ctx, measureTick) {
		e := t.effort()
		if e == (effort{}) {
			continue
		} else if e.rest == 0 { // changes may be waiting for space
			t.bucket.LookTaken(false)
		}
		next := pass{t.settled(), t.horizon.era, e}
		if next.settled == 0 || next == done || time.Since(listedAt) < max(e.interval, 10*listing) {
			continue
		}
		listedAt = time.Now()
		keys, err := t.candidates(ctx, e)
		if listing = time.Since(listedAt); err == nil {
			var isComplete bool
			if isComplete, err = t.trimAll(ctx, keys, e); isComplete {
				done = next
			}
		}
		if ctx.Err() == nil {
			t.problems.attempted("trim", "the removal of old revisions", err)
		}
	}
}

func (t *trimmer) effort() effort {
	if m := t.latest.Load(); m != nil && m.oldRevisions > 0 && t.preferred.Load() {
		return effortFor(m.Bucket)
	}
	return effort{}
}

// settled returns the revision up to which the bucket's history is no longer needed. It is 0 while the
// events stream is missing or is not copying this bucket, for example because that was recreated.
func (t *trimmer) settled() uint64 {
	bucket := spec.Custom(t.def.Name, custom.Grants{}).Buckets[0].Bucket
	copied, era := t.bucket.Taken()
	state, events := t.bucket.LastPoll(), t.bus.Account().Stream(bucket.EventStream())
	if copied == math.MaxUint64 || state.Err != nil || events.Usable() != nil || !events.Followed(bucket).OK {
		copied = 0
	}
	return t.horizon.advance(min(copied, state.Last), [2]uint64{era, state.Past}, time.Now(), trimAge+4*t.bucket.Delay())
}

// candidates returns the keys that may have revisions to remove, those with the most first.
func (t *trimmer) candidates(ctx context.Context, e effort) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	counts, err := t.bucket.Revisions(ctx, "*")
	if err != nil {
		return nil, err
	}
	isDeleted := map[string]bool{}
	if e.deletedKeys {
		timers, err := t.bucket.Revisions(ctx, custom.TimerPrefix+"*."+compactTimer)
		if err != nil {
			return nil, err
		}
		for timer := range timers {
			key, _ := splitTimerKey(timer)
			isDeleted[wire.EscapeKey(key)] = true
		}
	}
	maps.DeleteFunc(counts, func(key string, n uint64) bool { return n < e.minRevisions && (n == 1 || !isDeleted[key]) })
	return slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Compare(counts[b], counts[a]) }), nil
}

// trimAll trims keys until it fails, or until the bucket calls for more effort, or for none.
func (t *trimmer) trimAll(ctx context.Context, keys []string, e effort) (isComplete bool, err error) {
	defer signal(t.remeasure)
	for _, key := range keys {
		now, began := t.effort(), time.Now()
		if now == (effort{}) || now.deletedKeys && !e.deletedKeys {
			return false, nil
		}
		if err := t.trim(ctx, key, e); err != nil {
			return false, err
		} else if !ctxtime.Sleep(ctx, time.Duration(now.rest)*min(time.Since(began), time.Second)) {
			return false, nil
		}
	}
	return true, nil
}

func (t *trimmer) trim(ctx context.Context, key string, e effort) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	last, err := store.Read(ctx, t.bucket, key)
	if err != nil {
		return err
	}
	if bound := e.trimBound(last, t.settled()); bound > 0 {
		return t.bucket.Purge(ctx, key, bound)
	}
	return nil
}
