package store

import (
	"context"
	"math"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"muster/wire"
)

// Several replicas write one key and others, knowing more or less how far the readers are. Whatever they do, no replica
// that may write puts the key further ahead of the readers than maxUnread.
func TestUnread_NeverHidesAnUnreadRevision(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		type replica struct {
			unread backlog
			known  uint64 // what it last saw of taken
		}
		replicas := make([]replica, rapid.IntRange(1, 4).Draw(t, "replicas"))
		var seq, taken, last uint64
		var revisions []uint64
		for range rapid.IntRange(50, 600).Draw(t, "steps") {
			r := &replicas[rapid.IntRange(0, len(replicas)-1).Draw(t, "who")]
			switch rapid.SampledFrom([]string{"write", "write", "write", "other", "take", "look"}).Draw(t, "what") {
			case "write":
				for range rapid.IntRange(1, 40).Draw(t, "times") {
					u := r.unread
					if u.last != last {
						u = estimateBacklog(last, r.known, 1)
					}
					if u = u.advance(r.known, 1); u.full() {
						break
					}
					seq++
					last = seq
					revisions = append(revisions, seq)
					r.unread, _ = u.add(seq)
				}
			case "other":
				seq += uint64(rapid.IntRange(1, 50).Draw(t, "others"))
			case "take":
				taken = min(seq, taken+uint64(rapid.IntRange(0, 100).Draw(t, "taken")))
			case "look":
				r.known = taken
			}
			ahead := 0
			for i := len(revisions) - 1; i >= 0 && revisions[i] > taken; i-- {
				ahead++
			}
			if ahead > maxBacklog {
				t.Fatalf("%d revisions of the key are unread", ahead)
			}
		}
	})
}

// A key that is written all the time is not held up by readers that keep up.
func TestUnread_ShrinksWhileTheKeyIsWritten(t *testing.T) {
	t.Parallel()
	var u backlog
	known, seq := uint64(0), uint64(0)
	for range 10_000 {
		u = u.advance(known, 0)
		if u.full() {
			t.Fatalf("held up at revision %d: %+v", seq, u)
		}
		seq++
		var look bool
		if u, look = u.add(seq); look {
			known = seq - 20 // the readers are 20 behind
			if seq < 20 {
				known = 0
			}
		}
	}
}

func TestUnread_AnotherEraCountsAnew(t *testing.T) {
	t.Parallel()
	u := backlog{era: 1, last: 500}
	if got := u.advance(0, 2); !got.full() {
		t.Errorf("nothing of the new stream is read, and the key may be written: %+v", got)
	}
	if got := u.advance(math.MaxUint64, 2); got.full() {
		t.Errorf("nobody reads, and the key is held up: %+v", got)
	}
}

// stalledReaderLog is a log whose consumer never gets past revision 1.
type stalledReaderLog struct{ *Memory }

func (stalledReaderLog) Taken() (uint64, uint64)        { return 1, 1 }
func (stalledReaderLog) LookTaken(bool) <-chan struct{} { c := make(chan struct{}); close(c); return c }

// What is written to other keys, or is no event at all, holds nobody up while the readers stand still.
func TestUnread_OthersWritesHoldNobodyUp(t *testing.T) {
	t.Parallel()
	u := stalledReaderLog{NewMemory("b")}
	s := New(u, textCodec, Config{})
	for range 3 * maxBacklog {
		u.Put("other", []byte("by hand"))
	}
	u.Put("k", []byte("by hand"))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := s.Update(ctx, "k", Origin{}, func(d *string, _ uint64) (bool, error) { *d = "new"; return true, nil }); err != nil {
		t.Error(err)
	}
}

// Who lost a race first, and then waits for the readers until its deadline, is not told of other writers.
func TestUnread_WaitingForReadersIsNoContention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := stalledReaderLog{NewMemory("b")}
		s := New(u, textCodec, Config{})
		set := func(value string) error {
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
			defer cancel()
			_, err := s.Update(ctx, "k", Origin{}, func(d *string, _ uint64) (bool, error) { *d = value; return true, nil })
			return err
		}
		if err := set("first"); err != nil {
			t.Fatal(err)
		}
		for range maxBacklog {
			u.Put("k", []byte("by hand"))
		}
		if e := wire.AsError(set("second")); e.Code != wire.DeadlineExceeded || e.Details["outcome"] != wire.NotApplied {
			t.Errorf("%v, details %v", e, e.Details)
		}
		time.Sleep(time.Second) // until the last look is over
	})
}

// refreshCountingLog is a stalledReaderLog that counts urgent refreshes, which blocked writes
// request.
type refreshCountingLog struct {
	stalledReaderLog
	urgent atomic.Int64
}

func (a *refreshCountingLog) LookTaken(urgent bool) <-chan struct{} {
	if urgent {
		a.urgent.Add(1)
	}
	return a.stalledReaderLog.LookTaken(urgent)
}

// Two replicas write a key in turn, in a busy bucket. Each counts the other's writes without asking, and none too few.
func TestUnread_IsCountedOnOverALostRace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &refreshCountingLog{stalledReaderLog: stalledReaderLog{NewMemory("b")}}
		replicas := []*Store[*string]{New(log, textCodec, Config{}), New(log, textCodec, Config{})}
		for i := range maxBacklog + 2 {
			for range maxBacklog {
				log.Put("other", []byte("by hand"))
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := replicas[i%2].Update(ctx, "k", Origin{}, func(d *string, _ uint64) (bool, error) { *d = strconv.Itoa(i); return true, nil })
			cancel()
			if may := i < maxBacklog; may != (err == nil) || may && log.urgent.Load() > 1 {
				t.Fatalf("write %d: %v, after %d looks", i, err, log.urgent.Load())
			}
		}
		time.Sleep(time.Second) // until the last look is over
	})
}
