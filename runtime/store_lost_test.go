package runtime_test

import (
	"context"
	"testing"
	"time"

	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

// lostCases cover writes whose request or reply is lost.
var lostCases = conformance{
	"LostAckIsRecovered":            lostAck,
	"LostRequestIsSentAgain":        lostRequest,
	"LateCopyIsAppliedOnce":         lateCopy,
	"LostAckWithANewerChange":       lostAckNewer,
	"LostRequestWithANewerChange":   lostRequestNewer,
	"PurgeHidesTheOutcome":          purgeHides,
	"FailedReadBackIsUnknown":       failedReadBack,
	"DefiniteRejectionIsNotUnknown": definiteRejection,
	"LostAckOfAnIdempotencyRecord":  lostAckOfNoOp,
}

// origins returns a request without an id and a request with an id. The latter is written as an
// atomic batch.
func origins(key string) map[string]store.Origin {
	return map[string]store.Origin{"without an id": {}, "with an id": request(key, "id", "body")}
}

// each runs a case for a request without an id and for one with an id, on separate keys.
func each(t *testing.T, key string, run func(t *testing.T, key string, from store.Origin)) {
	for name, from := range origins(key) {
		t.Log("a request", name)
		own := key
		if from.MemoKey != "" {
			own += "-id"
		}
		run(t, own, from)
	}
}

func lostAck(t *testing.T, p *bucketFixture, key string) {
	each(t, key, func(t *testing.T, key string, from store.Origin) {
		lose := 1
		s := newStore(&tap{Log: p.replicas[0], onWrite: func(_ []store.Entry, pass func() (uint64, error)) (uint64, error) {
			revision, err := pass()
			if lose--; err == nil && lose >= 0 {
				return 0, store.ErrUnacknowledged
			}
			return revision, err
		}})
		r := update(t, s, key, from, add("a"))
		wantChanged(t, r, tally{"a": 1})
		if revs := history(t, p.replicas[1], key); len(revs) != 1 || revs[0].Revision != r.Revision {
			t.Errorf("stored %+v, want only revision %d", revs, r.Revision)
		}
		wantChanged(t, update(t, s, key, store.Origin{}, add("a")), tally{"a": 2})
	})
}

func lostRequest(t *testing.T, p *bucketFixture, key string) {
	each(t, key, func(t *testing.T, key string, from store.Origin) {
		lose := 3
		s := newStore(&tap{Log: p.replicas[0], onWrite: func(_ []store.Entry, pass func() (uint64, error)) (uint64, error) {
			if lose--; lose >= 0 {
				return 0, store.ErrUnacknowledged
			}
			return pass()
		}})
		wantChanged(t, update(t, s, key, from, add("a")), tally{"a": 1})
		wantWrites(t, p.replicas[1], key, 0, 1)
	})
}

// The first attempt reaches the server after the store has checked for it, but before the second
// attempt.
func lateCopy(t *testing.T, p *bucketFixture, key string) {
	each(t, key, func(t *testing.T, key string, from store.Origin) {
		var late func() (uint64, error)
		s := newStore(&tap{Log: p.replicas[0], onWrite: func(_ []store.Entry, pass func() (uint64, error)) (uint64, error) {
			if late == nil {
				late = pass
				return 0, store.ErrUnacknowledged
			}
			if _, err := late(); err != nil {
				t.Errorf("the late copy was rejected: %v", err)
			}
			return pass()
		}})
		r := update(t, s, key, from, add("a"))
		wantChanged(t, r, tally{"a": 1})
		if revs := history(t, p.replicas[1], key); len(revs) != 1 || revs[0].Revision != r.Revision {
			t.Errorf("stored %+v, want only revision %d", revs, r.Revision)
		}
	})
}

func lostAckNewer(t *testing.T, p *bucketFixture, key string) {
	each(t, key, func(t *testing.T, key string, from store.Origin) {
		rival := newStore(p.replicas[1])
		lose := true
		s := newStore(&tap{Log: p.replicas[0], onWrite: func(_ []store.Entry, pass func() (uint64, error)) (uint64, error) {
			revision, err := pass()
			if !lose {
				return revision, err
			}
			lose = false
			update(t, rival, key, store.Origin{}, add("rival"))
			return 0, store.ErrUnacknowledged
		}})
		r := update(t, s, key, from, add("a"))
		wantChanged(t, r, tally{"a": 1})
		if revs := history(t, p.replicas[1], key); len(revs) != 2 || revs[0].Revision != r.Revision {
			t.Errorf("stored %+v, want revision %d and the rival's after it", revs, r.Revision)
		}
		wantDoc(t, view(t, s, key), tally{"a": 1, "rival": 1})
	})
}

func lostRequestNewer(t *testing.T, p *bucketFixture, key string) {
	each(t, key, func(t *testing.T, key string, from store.Origin) {
		rival := newStore(p.replicas[1])
		lose := true
		s := newStore(&tap{Log: p.replicas[0], onWrite: func(_ []store.Entry, pass func() (uint64, error)) (uint64, error) {
			if !lose {
				return pass()
			}
			lose = false
			update(t, rival, key, store.Origin{}, add("rival"))
			return 0, store.ErrUnacknowledged
		}})
		wantChanged(t, update(t, s, key, from, add("a")), tally{"a": 1, "rival": 1})
		wantWrites(t, p.replicas[1], key, 0, 2)
	})
}

// An operator purges the key before the store can check whether its write was stored.
func purgeHides(t *testing.T, p *bucketFixture, key string) {
	each(t, key, func(t *testing.T, key string, from store.Origin) {
		lose := true
		s := newStore(&tap{Log: p.replicas[0], onWrite: func(_ []store.Entry, pass func() (uint64, error)) (uint64, error) {
			revision, err := pass()
			if lose {
				lose = false
				p.remove(t, key, true)
				return 0, store.ErrUnacknowledged
			}
			return revision, err
		}})
		r, err := s.Update(within(t), key, from, add("a"))
		if from.MemoKey != "" && err == nil { // the idempotency record has the outcome
			wantChanged(t, r, tally{"a": 1})
			return
		}
		wantError(t, err, wire.DeadlineExceeded, "outcome", wire.Unknown)
		if from.MemoKey != "" {
			wantChanged(t, update(t, s, key, from, add("a")), tally{"a": 1})
		}
		if r := view(t, s, key); r.Revision != 0 {
			t.Errorf("written again after the purge: revision %d, %v", r.Revision, r.Doc)
		}
	})
}

func failedReadBack(t *testing.T, p *bucketFixture, key string) {
	each(t, key, func(t *testing.T, key string, from store.Origin) {
		gone := wire.Errorf(wire.Unavailable, "gone").With("reason", wire.NotConnected)
		disconnected := true
		s := newStore(&tap{
			Log: p.replicas[0],
			onWrite: func(_ []store.Entry, pass func() (uint64, error)) (uint64, error) {
				revision, err := pass()
				if disconnected {
					return 0, store.ErrUnacknowledged
				}
				return revision, err
			},
			onFind: func(string) error {
				if disconnected {
					return gone
				}
				return nil
			},
		})
		_, err := s.Update(within(t), key, from, add("a"))
		wantError(t, err, wire.Unavailable, "reason", wire.NotConnected, "outcome", wire.Unknown)
		if len(gone.Details) != 1 {
			t.Errorf("the log's own error was modified: %v", gone.Details)
		}
		disconnected = false
		if from.MemoKey != "" {
			wantChanged(t, update(t, s, key, from, add("a")), tally{"a": 1})
		}
		wantDoc(t, view(t, s, key), tally{"a": 1})
	})
}

func definiteRejection(t *testing.T, p *bucketFixture, key string) {
	each(t, key, func(t *testing.T, key string, from store.Origin) {
		reject := true
		s := newStore(&tap{Log: p.replicas[0], onWrite: func(_ []store.Entry, pass func() (uint64, error)) (uint64, error) {
			if reject {
				return 0, wire.Errorf(wire.Unavailable, "no room").With("reason", wire.JetStreamUnavailable)
			}
			return pass()
		}})
		_, err := s.Update(within(t), key, from, add("a"))
		wantError(t, err, wire.Unavailable, "reason", wire.JetStreamUnavailable, "outcome", nil)
		wantWrites(t, p.replicas[0], key, 0, 0)
		reject = false
		wantChanged(t, update(t, s, key, from, add("a")), tally{"a": 1})
	})
}

// A request that changes nothing writes only its idempotency record. The reply to that write is
// lost.
func lostAckOfNoOp(t *testing.T, p *bucketFixture, key string) {
	first := update(t, newStore(p.replicas[1]), key, store.Origin{}, set("a", 1))
	lose := 2
	s := newStore(&tap{Log: p.replicas[0], onWrite: func(_ []store.Entry, pass func() (uint64, error)) (uint64, error) {
		revision, err := pass()
		if lose--; lose >= 0 {
			return 0, store.ErrUnacknowledged
		}
		return revision, err
	}})
	from := request(key, "id", "body")
	r := update(t, s, key, from, set("a", 1))
	if r.Changed || r.Revision != first.Revision {
		t.Errorf("got changed %t at %d, want unchanged at %d", r.Changed, r.Revision, first.Revision)
	}
	update(t, s, key, store.Origin{}, set("a", 2))
	wantSame(t, "the retry", r, update(t, newStore(p.replicas[1]), key, from, set("a", 1)))
}

// A write that is never acknowledged and cannot be found has an unknown outcome, within the 2 s of
// the contract.
func TestStoreWriteNeverAcknowledged(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		each(t, "key", func(t *testing.T, key string, from store.Origin) {
			m := store.NewMemory(testBucket.Name)
			s := newStore(&tap{Log: m, onWrite: func([]store.Entry, func() (uint64, error)) (uint64, error) {
				<-time.After(100 * time.Millisecond)
				return 0, store.ErrUnacknowledged
			}})
			began := time.Now()
			_, err := s.Update(within(t), key, from, add("a"))
			wantError(t, err, wire.DeadlineExceeded, "outcome", wire.Unknown)
			wantWithin(t, began, outageLimit, "the error")
		})
	})
}

// A log that does not reply to reads is reported as unavailable within 2 s.
func TestStoreReadsNeverAnswered(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := newStore(unresponsiveLog{store.NewMemory(testBucket.Name)})
		began := time.Now()
		done := begin(within(t), s, "key", request("key", "id", "body"), add("a"))
		_, err := s.View(within(t), "other")
		wantError(t, err, wire.Unavailable, "reason", wire.JetStreamUnavailable)
		wantError(t, outcome(t, done).err, wire.Unavailable, "reason", wire.JetStreamUnavailable)
		wantWithin(t, began, outageLimit, "the error")
	})
}

// unresponsiveLog never replies to a read.
type unresponsiveLog struct{ store.Log }

func (s unresponsiveLog) Last(ctx context.Context, _ string) (store.Revision, error) {
	<-ctx.Done()
	return store.Revision{}, ctx.Err()
}
