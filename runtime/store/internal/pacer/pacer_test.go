package pacer

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
)

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func add(q *Queue[int], n, entries int, now time.Time) {
	for i := range n {
		q.Add(Write[int]{Item: i, Entries: entries, Queued: now, Expires: now.Add(time.Hour)})
	}
}

// drain returns all flights that are due, and their sizes.
func drain(q *Queue[int], now time.Time) (flights []Flight[int], sizes []int) {
	for f, ok := q.Next(now); ok; f, ok = q.Next(now) {
		flights, sizes = append(flights, f), append(sizes, len(f.Writes))
	}
	return flights, sizes
}

func wantSizes(t *testing.T, q *Queue[int], now time.Time, want ...int) []Flight[int] {
	t.Helper()
	flights, sizes := drain(q, now)
	if !slices.Equal(sizes, want) {
		t.Fatalf("at %v the flights have sizes %v, want %v", now.Sub(start), sizes, want)
	}
	return flights
}

func TestQueue_SingleServerCombinesOnlyWritesThatNeedABatch(t *testing.T) {
	var q Queue[int]
	add(&q, 3, 1, start)
	wantSizes(t, &q, start, 1, 1, 1)
	for _, want := range [][]int{{4}, {4}, nil} { // two batches at a time
		add(&q, 4, 2, start)
		wantSizes(t, &q, start, want...)
	}
}

func TestQueue_ClusterSendsTwoWritesSinglyAndThenOneBatchAtATime(t *testing.T) {
	q := Queue[int]{Replicated: true}
	var singles []Flight[int]
	for range 2 {
		add(&q, 1, 1, start)
		singles = append(singles, wantSizes(t, &q, start, 1)...)
	}
	add(&q, 10, 1, start)
	wantSizes(t, &q, start)

	now := start.Add(4 * time.Millisecond)
	for _, f := range singles {
		q.Done(f, Stored, now)
	}
	batch := wantSizes(t, &q, now, 10)[0]

	now = now.Add(5 * time.Millisecond)
	q.Done(batch, Stored, now)
	add(&q, 8, 1, now)
	wantSizes(t, &q, now) // it waits for 9 of the 10 callers
	if at, ok := q.WakeAt(now); !ok || at.Sub(now) != 5*time.Millisecond {
		t.Errorf("it waits %v for more writes, want the duration of the last batch", at.Sub(now))
	}
	add(&q, 1, 1, now)
	wantSizes(t, &q, now, 9)

	add(&q, 3, 1, now)
	wantSizes(t, &q, now)
	wantSizes(t, &q, now.Add(maxHold), 3) // the previous batch may be lost
}

func TestQueue_FrequentConflictsShrinkBatches(t *testing.T) {
	q := Queue[int]{Replicated: true}
	write := func(n int, outcome func(i int) Outcome) {
		for i := range n {
			add(&q, 1, 1, start)
			q.Done(wantSizes(t, &q, start, 1)[0], outcome(i), start)
		}
	}
	write(1000, func(i int) Outcome { return map[bool]Outcome{true: Conflict, false: Stored}[i%20 == 0] })
	add(&q, 16, 1, start)
	for _, f := range wantSizes(t, &q, start, 10, 6) {
		q.Done(f, Stored, start)
	}
	write(2000, func(int) Outcome { return Stored })
	add(&q, 16, 1, start)
	wantSizes(t, &q, start, 16)
}

// A simulated server stores one write at a time, behind a network with the given round-trip time. The
// window must keep it busy, without letting a write wait there until it would time out.
func TestWindow_KeepsTheServerBusyWithAShortQueue(t *testing.T) {
	for _, c := range []struct{ perWrite, roundTrip time.Duration }{
		{50 * time.Microsecond, time.Millisecond}, {2500 * time.Microsecond, time.Millisecond}, {20 * time.Millisecond, time.Millisecond},
		{time.Millisecond, 300 * time.Millisecond},
	} {
		const writes = 20_000
		type reply struct {
			flight Flight[int]
			at     time.Time
		}
		var q Queue[int]
		var replies []reply
		var longestWait time.Duration
		now, idleAt := start, start
		add(&q, writes, 1, now)
		for range writes {
			flights, _ := drain(&q, now)
			for _, f := range flights {
				wait := max(idleAt.Sub(now), 0)
				longestWait, idleAt = max(longestWait, wait), now.Add(wait+c.perWrite)
				replies = append(replies, reply{f, idleAt.Add(c.roundTrip)})
			}
			now = replies[0].at
			q.Done(replies[0].flight, Stored, now)
			replies = replies[1:]
		}
		if busy := float64(writes*c.perWrite) / float64(now.Sub(start)); busy < 0.9 || longestWait > 400*time.Millisecond {
			t.Errorf("%+v: the server was busy %.0f %% of the time, and a write waited there for %v", c, 100*busy, longestWait)
		}
	}
}

// Whatever the outcomes, every write leaves the queue once, and batches and the window stay within
// their limits.
func TestQueue_EveryWriteLeavesOnce(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		q := Queue[int]{Replicated: rapid.Bool().Draw(t, "replicated")}
		var flying []Flight[int]
		var left []int
		now, added := start, 0
		dispatch := func() {
			for w, ok := q.Expired(now); ok; w, ok = q.Expired(now) {
				left = append(left, w.Item)
			}
			flights, _ := drain(&q, now)
			for _, f := range flights {
				entries := 0
				for _, w := range f.Writes {
					if entries += w.Entries; w.Alone && len(f.Writes) > 1 {
						t.Fatalf("write %d must go alone, but is in a batch", w.Item)
					}
				}
				if entries > maxBatchEntries || q.inFlight > q.window.size() {
					t.Fatalf("a batch has %d entries, and %d writes are in a window of %d", entries, q.inFlight, q.window.size())
				}
			}
			flying = append(flying, flights...)
		}
		land := func(i int, outcome Outcome) {
			f := flying[i]
			flying = slices.Delete(flying, i, i+1)
			if outcome == Conflict && len(f.Writes) > 1 {
				flying = append(flying, q.Split(f, now)...)
				return
			}
			q.Done(f, outcome, now)
			for _, w := range f.Writes {
				left = append(left, w.Item)
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"add": func(t *rapid.T) {
				entries, alone := rapid.SampledFrom([]int{1, 1, 2, 401}).Draw(t, "entries"), rapid.IntRange(0, 4).Draw(t, "alone") == 0
				for range rapid.IntRange(1, 40).Draw(t, "writes") {
					q.Add(Write[int]{Item: added, Entries: entries, Alone: alone, Queued: now, Expires: now.Add(time.Second)})
					added++
				}
			},
			"wait": func(t *rapid.T) {
				now = now.Add(time.Duration(rapid.IntRange(1, 700).Draw(t, "ms")) * time.Millisecond)
			},
			"reply": func(t *rapid.T) {
				if len(flying) > 0 {
					land(rapid.IntRange(0, len(flying)-1).Draw(t, "flight"), rapid.SampledFrom([]Outcome{Stored, TimedOut, Conflict, Failed}).Draw(t, "outcome"))
				}
			},
			"": func(*rapid.T) { dispatch() },
		})
		for ; ; dispatch() {
			if len(flying) > 0 {
				land(0, Stored)
			} else if at, ok := q.WakeAt(now); ok {
				now = at
			} else {
				break
			}
		}
		if slices.Sort(left); len(left) != added || len(slices.Compact(left)) != added || q.inFlight != 0 {
			t.Fatalf("%d of %d writes have left, and %d count as in flight", len(left), added, q.inFlight)
		}
	})
}

func TestBatchOnASingleServerWaitsBrieflyForReads(t *testing.T) {
	const batchTime = 20 * time.Millisecond
	now := time.Unix(1e9, 0)
	var q Queue[int]

	q.Add(Write[int]{Entries: 2, Queued: now})
	first, _ := q.Next(now)
	q.Reads = 1
	q.Add(Write[int]{Entries: 2, Queued: now})

	now = now.Add(batchTime)
	if _, ok := q.Next(now); ok {
		t.Fatal("a second batch is sent while a read waits for the first")
	}
	q.Done(first, Stored, now)
	if _, ok := q.Next(now); ok {
		t.Fatal("the read has had no time")
	}

	at, _ := q.WakeAt(now)
	if _, ok := q.Next(at); !ok || at.Sub(now) != batchTime {
		t.Errorf("after %v, sent is %v", at.Sub(now), ok)
	}
}
