package host

import (
	"context"
	"math"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/parallel"
	"muster/internal/reserve"
	"muster/internal/scan"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file removes old revisions of records from the bucket, once the events stream has copied them.
// A key keeps its last two, because the registry reads a reaction's previous record from the bucket.
//
// The trimmer follows the bucket with a cursor, and trims the key of each revision that it meets. That also
// removes the key's revisions ahead of the cursor, so the further it falls behind, the less each one costs.
// It has no state per key, and does no work for keys that do not change.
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

	trimStep = 64 // revisions that are read before their keys are trimmed
	// maxPurges limits concurrent purges, behind which all other requests to JetStream's API wait.
	maxPurges = 4
	// recentRevisions is how far back from the end the trimmer looks first when space is short.
	recentRevisions = 4096

	trimCursorKey = "_trim.cursor"
	// saveCursorAfter is about how many revisions the next trimmer may have to read again.
	saveCursorAfter = 1024
)

// effort says how hard the trimmer works. The zero value means not at all.
type effort struct {
	busyKeys    bool          // keys that have changed within trimAge are trimmed too
	deletedKeys bool          // a deleted key keeps only its tombstone
	rest        int64         // after each step, as a multiple of its duration
	interval    time.Duration // between two passes
}

func effortFor(bucket reserve.Usage) effort {
	switch {
	case bucket.Limit > 0 && bucket.Bytes > bucket.Limit*2/3: // it would have grown by now if it could
		return effort{busyKeys: true, deletedKeys: true}
	case bucket.Bytes > trimBusyFrom:
		return effort{busyKeys: true, rest: 2, interval: time.Second}
	case bucket.Bytes > trimFrom:
		return effort{rest: 9, interval: 5 * time.Second}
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
	cursors *trimCursors // nil until they are loaded
}

// trimCursors holds the revisions up to which the trimmer has read the bucket.
type trimCursors struct {
	resets  uint64 // how often the bucket had been recreated or truncated
	all     uint64 // of all records; it is saved in trimCursorKey
	recent  uint64 // of the records that changed last, while all is far behind
	deleted uint64 // of the timers that deleted records have
	unsaved int    // revisions that were read since all was saved
}

// pass identifies the conditions of a pass. Repeating it would remove nothing.
type pass struct {
	settled uint64
	era     [2]uint64
	effort  effort
}

// run trims until ctx ends.
func (t *trimmer) run(ctx context.Context) {
	var done pass
	var began time.Time
	for ctxtime.Sleep(ctx, t.checkPause(measureTick)) {
		if !t.preferred.Load() {
			t.cursors = nil // another replica moves the saved one
		}
		e := t.effort()
		if e == (effort{}) {
			continue
		}

		next := pass{t.settled(), t.horizon.era, e}
		if next.settled == 0 || next == done || time.Since(began) < e.interval {
			continue
		}

		began = time.Now()
		isComplete, err := t.trimAll(ctx, next)
		if isComplete {
			done = next
		}
		if ctx.Err() == nil {
			t.problems.attempted("trim", "the removal of old revisions", err)
		}
	}
}

func (t *trimmer) effort() effort {
	if m := t.latest.Load(); m != nil && m.oldRevisions > 0 && t.preferred.Load() && !t.defersPurges() {
		return effortFor(m.Bucket)
	}
	return effort{}
}

// settled returns the revision up to which the bucket's history is no longer needed. It is 0 while the
// events stream is missing or is not copying this bucket, for example because that was recreated.
func (t *trimmer) settled() uint64 {
	if t.effort().deletedKeys { // changes may be waiting for space
		t.bucket.LookTaken(false)
	}

	bucket := spec.Custom(t.def.Name, custom.Grants{}).Buckets[0].Bucket
	copied, era := t.bucket.Taken()
	state, events := t.bucket.LastPoll(), t.bus.Account().Stream(bucket.EventStream())
	if copied == math.MaxUint64 || state.Err != nil || events.Usable() != nil || !events.Followed(bucket).OK {
		copied = 0
	}
	return t.horizon.advance(min(copied, state.Last), [2]uint64{era, state.Past}, time.Now(), trimAge+4*t.bucket.Delay())
}

// trimAll moves the cursors up to p.settled, unless it fails or the conditions change.
func (t *trimmer) trimAll(ctx context.Context, p pass) (isComplete bool, err error) {
	for {
		now := pass{t.settled(), t.horizon.era, t.effort()}
		if now.settled < p.settled || now.era != p.era || now.effort != p.effort {
			return false, nil
		}

		began := time.Now()
		if err := t.step(ctx, now); err != nil {
			return false, err
		}
		t.rest(ctx, p.effort, time.Since(began))

		if t.cursors.all >= p.settled && (!p.effort.deletedKeys || t.cursors.deleted >= p.settled) {
			return true, nil
		}
	}
}

// rest pauses after a step, unless the bucket calls for another effort meanwhile.
func (t *trimmer) rest(ctx context.Context, e effort, worked time.Duration) {
	left := time.Duration(e.rest) * worked
	for left > 0 && t.effort() == e && ctxtime.Sleep(ctx, min(left, measureTick)) {
		left -= measureTick
	}
}

// step advances each cursor that the effort calls for.
func (t *trimmer) step(ctx context.Context, p pass) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	if err := t.loadCursors(ctx, p.era[1]); err != nil {
		return err
	}
	bucket, err := t.extent(ctx)
	if err != nil {
		return err
	}

	c := t.cursors
	records := func(ctx context.Context, after uint64) (wire.Revision, error) {
		c.unsaved++
		return t.recordAfter(ctx, bucket, after)
	}
	hasPurged, err := t.advance(ctx, &c.all, records, p)
	if err != nil {
		return err
	}
	t.saveCursor(ctx)
	if !p.effort.deletedKeys {
		return nil
	}

	// Changes must not wait for space while the cursor passes many records without history.
	if !hasPurged && c.all+recentRevisions < p.settled {
		c.recent = max(c.recent, p.settled-recentRevisions)
		if _, err := t.advance(ctx, &c.recent, records, p); err != nil {
			return err
		}
	}

	_, err = t.advance(ctx, &c.deleted, t.deletionAfter, p)
	return err
}

// deletionAfter returns the key of the next deleted record, with the revision of its compactTimer.
func (t *trimmer) deletionAfter(ctx context.Context, after uint64) (wire.Revision, error) {
	timer, err := t.bucket.After(ctx, custom.TimerPrefix+"*."+compactTimer, after)
	key, _ := splitTimerKey(timer.Key)
	return wire.Revision{Key: wire.EscapeKey(key), Revision: timer.Revision}, err
}

// advance trims the keys of the next settled revisions, and then moves the cursor past those.
func (t *trimmer) advance(ctx context.Context, cursor *uint64, next scan.Next, p pass) (hasPurged bool, err error) {
	var keys []string
	after := *cursor
	for i := 0; i < trimStep && after < p.settled; i++ {
		reading, cancel := context.WithTimeout(ctx, readTimeout)
		r, err := next(reading, after)
		cancel()
		if err != nil {
			return false, err
		}
		if r.Revision == 0 || r.Revision > p.settled {
			after = p.settled
			break
		}

		after = r.Revision
		if r.First(wire.HeaderCEPrevious) != "0" && !slices.Contains(keys, r.Key) {
			keys = append(keys, r.Key)
		}
	}

	var purged atomic.Bool
	err = parallel.ForEach(len(keys), maxPurges, func(i int) error {
		hasPurged, err := t.trim(ctx, keys[i], p)
		if hasPurged {
			purged.Store(true)
			signal(t.remeasure)
		}
		return err
	})
	if err == nil {
		*cursor = after
	}
	return purged.Load(), err
}

func (t *trimmer) trim(ctx context.Context, key string, p pass) (hasPurged bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	last, err := store.Read(ctx, t.bucket, key)
	bound := p.effort.trimBound(last, p.settled)
	if err != nil || bound == 0 {
		return false, err
	}

	// A purge is replicated even if it removes nothing.
	oldest, err := store.First(ctx, t.bucket, key)
	if err != nil || oldest.Revision > bound || t.bucket.LastPoll().Past != p.era[1] {
		return false, err
	}
	return true, t.bucket.Purge(ctx, key, bound)
}

func (t *trimmer) loadCursors(ctx context.Context, resets uint64) error {
	if t.cursors != nil && t.cursors.resets == resets {
		return nil
	}
	stored, err := store.Read(ctx, t.bucket, trimCursorKey)
	if err != nil {
		return err
	}

	saved, _ := strconv.ParseUint(string(stored.Value), 10, 64) // without one, the trimmer starts over
	t.cursors = &trimCursors{resets: resets, all: min(saved, stored.Revision)}
	return nil
}

// saveCursor only spares the next trimmer some reads. Trimming goes on if it fails, as it does in a
// bucket that is full.
func (t *trimmer) saveCursor(ctx context.Context) {
	if t.cursors.unsaved < saveCursorAfter {
		return
	}
	t.cursors.unsaved = 0

	entry := replacement(trimCursorKey, strconv.AppendUint(nil, t.cursors.all, 10))
	if _, err := t.bucket.Write(ctx, []store.Entry{entry}); err != nil {
		t.log.Debug("the trimmer's cursor was not saved", "cause", err)
	}
}
