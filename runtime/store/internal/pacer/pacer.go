// Package pacer decides when the writes to one key-value bucket are sent, and which of them share an
// atomic batch. It does no I/O, reads no clock, and is not safe for concurrent use. Start with
// [Queue].
//
// Pacing has two purposes:
//
//   - It bounds the writes in flight (see window). Excess writes wait here, where they can still be
//     rejected. At the server they would time out and be sent again, which adds to the overload.
//   - It combines writes to different keys where that is cheaper for the servers.
//
// A write with several entries always needs a batch. On a single server a batch takes about 2 ms
// whatever its size, so such writes are always combined, and a lone record never is. On a
// replicated bucket a batch shares one replication round and one fsync per server, so all writes are
// combined. One conflict fails the whole batch, so batches shrink as conflicts become frequent.
package pacer

import (
	"math"
	"slices"
	"time"
)

// Size limits of one atomic batch. The NATS server accepts at most 1,000 messages per batch.
const (
	maxBatchEntries = 900
	maxBatchBytes   = 2 << 20
)

// maxLocalBatches is the most batches in flight to a single server. With two, the next batch is sent
// while the server stores the previous one.
const maxLocalBatches = 2

// Batching on a replicated bucket, where one large batch at a time is fastest.
const (
	// maxUnbatched is the number of writes that may be in flight before further ones are held back to
	// form a batch. It keeps the latency low when there are few callers.
	maxUnbatched = 2
	// maxHold is the longest time for which a batch in flight holds back the next one. It limits the
	// effect of a lost batch or a slow network.
	maxHold = 50 * time.Millisecond
	// maxLinger is the longest time for which the next batch waits to fill up after a batch has ended.
	maxLinger = 10 * time.Millisecond

	conflictMemory = 512 // number of recent writes over which the conflict rate is averaged
	// maxBatchConflicts is the expected number of conflicts per batch above which failed batches cost
	// more than successful ones save.
	maxBatchConflicts = 0.45
)

// Write is one atomic write, of one or more entries (keys).
type Write[T any] struct {
	Item      T // the caller's own representation of the write
	Entries   int
	Bytes     int
	Alone     bool      // never combine it with other writes
	Eventless bool      // it produces no event, so a batch saves syncs even on a single server
	Urgent    bool      // it replaces a write whose turn had come, so it is sent next, and alone
	Queued    time.Time // when it was added
	Expires   time.Time // when to give up if it has not been sent
}

// Flight is a group of writes that are sent together.
type Flight[T any] struct {
	Writes []Write[T]
	sent   time.Time
	load   int  // writes in flight when it was sent, including its own
	holds  bool // it holds back the next batch of a replicated bucket
	local  bool // it counts towards maxLocalBatches
}

// Outcome is the way in which a flight ended.
type Outcome int

const (
	Stored   Outcome = iota // the server acknowledged it
	TimedOut                // the server did not reply in time
	Conflict                // a key was not at the expected revision
	Failed                  // it was not sent, or was rejected for another reason
)

// Queue holds the waiting writes of one bucket. Call [Queue.Add] for each write. Then call
// [Queue.Expired] and [Queue.Next] until they return nothing, and again after each [Queue.Done] and
// at the time that [Queue.WakeAt] returns. The zero value is ready to use.
type Queue[T any] struct {
	Replicated bool // the bucket is replicated and accepts atomic batches
	Reads      int  // in flight, of documents that are about to be written

	single       []Write[T] // waiting writes that will be sent one by one, oldest first
	combined     []Write[T] // waiting writes that will be sent in batches, oldest first
	inFlight     int
	localBatches int
	lastBatchEnd time.Time // of a local batch
	window       window

	// The next batch is held back until holdUntil, or until holdFor writes are waiting for it.
	holdUntil time.Time
	holdFor   int

	conflictRate float64   // moving average of the fraction of writes that conflict
	lastStored   time.Time // when the server last acknowledged a write
}

// Add queues a write. It reports whether the write has to wait because the server is overloaded.
func (q *Queue[T]) Add(w Write[T]) (throttled bool) {
	ahead := q.inFlight + len(q.single) + len(q.combined)
	switch {
	case w.Urgent:
		q.single = slices.Insert(q.single, 0, w)
	case (q.Replicated || w.Entries > 1 || w.Eventless) && !w.Alone:
		q.combined = append(q.combined, w)
	default:
		q.single = append(q.single, w)
	}
	return ahead >= q.window.size() && q.StoredSince(w.Queued.Add(-maxSilence))
}

// StoredSince reports whether the server has acknowledged any write since t. That distinguishes
// overload from an outage.
func (q *Queue[T]) StoredSince(t time.Time) bool { return q.lastStored.After(t) }

// maxSilence is the time without any acknowledgement after which the server counts as unavailable
// rather than overloaded.
const maxSilence = time.Second

// Expired removes and returns the next write if it has expired, or if the server is unavailable.
func (q *Queue[T]) Expired(now time.Time) (w Write[T], ok bool) {
	for _, lane := range [...]*[]Write[T]{&q.single, &q.combined} {
		if len(*lane) == 0 {
			continue
		}
		if next := &(*lane)[0]; now.After(next.Expires) || now.Sub(next.Queued) > maxSilence && !q.StoredSince(next.Queued) {
			return take(lane, 1)[0], true
		}
	}
	return w, false
}

// Next returns the writes to send now, or false if there are none.
func (q *Queue[T]) Next(now time.Time) (f Flight[T], ok bool) {
	free := q.window.size() - q.inFlight
	batchDue := len(q.combined) > 0 && q.localBatches < maxLocalBatches && (!now.Before(q.holdUntil) || len(q.combined) >= q.holdFor)
	if until, waits := q.waitsForReads(); waits && (q.localBatches > 0 || now.Before(until)) {
		batchDue = false
	}

	switch {
	case free <= 0:
		return f, false
	case len(q.single) > 0 && (!batchDue || q.single[0].Urgent || q.single[0].Queued.Before(q.combined[0].Queued)):
		f.Writes = take(&q.single, 1)
	case batchDue:
		n := batchLength(q.combined[:min(free, len(q.combined))])
		if f.local = !q.Replicated; f.local {
			q.localBatches++
		} else if safe := max(int(maxBatchConflicts/max(q.conflictRate, 1e-6)), 1); safe < n {
			n, q.holdUntil = safe, now // the rest follows at once, in further small batches
		} else if f.holds = q.inFlight+n >= maxUnbatched; f.holds {
			q.holdUntil, q.holdFor = now.Add(maxHold), math.MaxInt
		}
		f.Writes = take(&q.combined, n)
	default:
		return f, false
	}
	q.inFlight += len(f.Writes)
	f.sent, f.load = now, q.inFlight
	return f, true
}

// waitsForReads reports whether the next batch should let reads finish first, and until when. A single server
// answers no read while it stores a batch. Without a pause, each batch would let only a few reads pass, and the
// next one would hold only their writes.
func (q *Queue[T]) waitsForReads() (until time.Time, waits bool) {
	if q.Replicated || q.Reads == 0 || len(q.combined) == 0 {
		return until, false
	}

	from := q.combined[0].Queued
	if q.lastBatchEnd.After(from) {
		from = q.lastBatchEnd
	}
	return from.Add(min(q.window.unloaded, maxHold)), true
}

// WakeAt returns when a batch that is being held back becomes due, or false if there is none.
func (q *Queue[T]) WakeAt(now time.Time) (time.Time, bool) {
	if until, waits := q.waitsForReads(); waits && now.Before(until) {
		return until, true
	}
	return q.holdUntil, len(q.combined) > 0 && now.Before(q.holdUntil)
}

// Done records the end of a flight.
func (q *Queue[T]) Done(f Flight[T], outcome Outcome, now time.Time) {
	n, took := len(f.Writes), now.Sub(f.sent)
	if q.inFlight -= n; f.local {
		q.localBatches--
		q.lastBatchEnd = now
	}
	switch outcome {
	case Stored:
		if f.local { // it may have waited for another batch, which takes about as long at any size
			took = q.window.withoutOtherBatch(f.load, took)
		}
		q.window.observe(f.load, took)
		q.lastStored = now
		q.conflictRate *= max(1-float64(n)/conflictMemory, 0)
	case Conflict:
		q.conflictRate += (1 - q.conflictRate) / conflictMemory
	case TimedOut:
		q.window.shrink(f.load / 2)
	case Failed:
	}
	if f.local && n >= minWindow { // the first of its callers to return would get a whole batch to itself
		q.holdUntil, q.holdFor = now.Add(min(took/2, maxLinger)), n/2
	}
	if f.holds {
		// The callers of a batch often send their next writes right away. Waiting for nearly all of
		// them keeps batches large.
		q.holdUntil, q.holdFor = now.Add(min(took, maxLinger)), min(n+len(q.combined), q.window.size())*9/10
	}
}

// Split replaces a rejected batch with smaller flights, which the caller must send now. The server
// does not say which write caused a rejection, so the batch is split until that write is alone.
func (q *Queue[T]) Split(f Flight[T], now time.Time) (parts []Flight[T]) {
	size := (len(f.Writes) + 1) / 2
	if q.Replicated { // small batches are cheap here, so skip the intermediate steps
		size = 1
	}
	for rest := f.Writes; len(rest) > 0; {
		parts = append(parts, Flight[T]{Writes: rest[:min(size, len(rest))], sent: now, load: f.load})
		rest = rest[min(size, len(rest)):]
	}
	last := &parts[len(parts)-1] // takes the batch's place
	last.holds, last.local = f.holds, f.local
	return parts
}

// Resend returns the flight that replaces a rejected batch, whose conflicts the caller has removed. The server
// has proved to be available by then.
func (q *Queue[T]) Resend(f Flight[T], now time.Time) Flight[T] {
	f.sent, q.lastStored = now, now
	return f
}

// batchLength returns how many of writes fit in one batch. The first always does.
func batchLength[T any](writes []Write[T]) int {
	entries, bytes := 0, 0
	for i, w := range writes {
		if entries, bytes = entries+w.Entries, bytes+w.Bytes; i > 0 && (entries > maxBatchEntries || bytes > maxBatchBytes) {
			return i
		}
	}
	return len(writes)
}

// take removes the first n writes from a lane and returns them.
func take[T any](lane *[]Write[T], n int) []Write[T] {
	taken := (*lane)[:n:n]
	if *lane = (*lane)[n:]; len(*lane) == 0 {
		*lane = nil // release the array, which still refers to the writes
	}
	return taken
}
