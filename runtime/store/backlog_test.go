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

	"muster/internal/testing/property"
	"muster/internal/testing/tier"
	"muster/wire"
)

// Several replicas write one key and others, each with a possibly outdated position of the consumer.
// No permitted write puts the key more than maxBacklog revisions ahead of the consumer.
func TestBacklog_NeverHidesAnUnreadRevision(t *testing.T) {
	t.Parallel()
	property.Check(t, func(t *rapid.T) {
		type replica struct {
			unread backlog
			known  uint64 // the value of taken at its last refresh
		}
		replicas := make([]replica, rapid.IntRange(1, 4).Draw(t, "replicas"))
		var seq, taken, last uint64
		var revisions []uint64
		for range rapid.IntRange(50, 600).Draw(t, "steps") {
			r := &replicas[rapid.IntRange(0, len(replicas)-1).Draw(t, "who")]
			switch rapid.SampledFrom([]string{"write", "write", "write", "other", "take", "refresh"}).Draw(t, "what") {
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
			case "refresh":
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

// A continuously written key is not throttled while the consumer keeps up.
func TestBacklog_ShrinksWhileTheKeyIsWritten(t *testing.T) {
	t.Parallel()
	var u backlog
	known, seq := uint64(0), uint64(0)
	for range 10_000 {
		u = u.advance(known, 0)
		if u.full() {
			t.Fatalf("throttled at revision %d: %+v", seq, u)
		}
		seq++
		var refresh bool
		if u, refresh = u.add(seq); refresh {
			known = seq - 20 // the consumer is 20 revisions behind
			if seq < 20 {
				known = 0
			}
		}
	}
}

func TestBacklog_NewEraRestartsTheCount(t *testing.T) {
	t.Parallel()
	u := backlog{era: 1, last: 500}
	if got := u.advance(0, 2); !got.full() {
		t.Errorf("the new consumer has read nothing, but the key is writable: %+v", got)
	}
	if got := u.advance(math.MaxUint64, 2); got.full() {
		t.Errorf("there is no consumer, but the key is throttled: %+v", got)
	}
}

// stalledConsumerLog is a log whose consumer never gets past revision 1.
type stalledConsumerLog struct{ *Memory }

func (stalledConsumerLog) Taken() (uint64, uint64) { return 1, 1 }
func (stalledConsumerLog) LookTaken(bool) <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

// While the consumer is stalled, writes to other keys do not count towards a key's backlog.
func TestBacklog_IgnoresWritesToOtherKeys(t *testing.T) {
	t.Parallel()
	u := stalledConsumerLog{NewMemory("b")}
	s := New(u, textCodec, Config{})
	for range 3 * maxBacklog {
		u.Put("other", []byte("manual"))
	}
	u.Put("k", []byte("manual"))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := s.Update(ctx, "k", Origin{}, func(d *string, _ uint64) (bool, error) { *d = "new"; return true, nil }); err != nil {
		t.Error(err)
	}
}

// A change that has a conflict and then waits for the consumer until its deadline fails with a
// timeout, and not with Contended.
func TestBacklog_WaitIsNotReportedAsContention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := stalledConsumerLog{NewMemory("b")}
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
			u.Put("k", []byte("manual"))
		}
		if e := wire.AsError(set("second")); e.Code != wire.DeadlineExceeded || e.Details["outcome"] != wire.NotApplied {
			t.Errorf("%v, details %v", e, e.Details)
		}
		time.Sleep(time.Second) // until the last refresh has ended
	})
}

// refreshCountingLog is a stalledConsumerLog that counts urgent refreshes, which blocked writes
// request.
type refreshCountingLog struct {
	stalledConsumerLog
	urgent atomic.Int64
}

func (a *refreshCountingLog) LookTaken(urgent bool) <-chan struct{} {
	if urgent {
		a.urgent.Add(1)
	}
	return a.stalledConsumerLog.LookTaken(urgent)
}

// Two replicas alternately write a key in a busy bucket. Each counts all of the other's writes,
// without an urgent refresh.
func TestBacklog_IsTrackedAcrossConflicts(t *testing.T) {
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		log := &refreshCountingLog{stalledConsumerLog: stalledConsumerLog{NewMemory("b")}}
		replicas := []*Store[*string]{New(log, textCodec, Config{}), New(log, textCodec, Config{})}
		for i := range maxBacklog + 2 {
			for range maxBacklog {
				log.Put("other", []byte("manual"))
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := replicas[i%2].Update(ctx, "k", Origin{}, func(d *string, _ uint64) (bool, error) { *d = strconv.Itoa(i); return true, nil })
			cancel()
			if may := i < maxBacklog; may != (err == nil) || may && log.urgent.Load() > 1 {
				t.Fatalf("write %d: %v, after %d urgent refreshes", i, err, log.urgent.Load())
			}
		}
		time.Sleep(time.Second) // until the last refresh has ended
	})
}
