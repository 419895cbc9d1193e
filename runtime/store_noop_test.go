package runtime_test

import (
	"errors"
	"testing"

	"muster/runtime/store"
	"muster/wire"
)

// noWriteCases cover results that write nothing: no-ops and rejections. The store's cached revision
// may be stale, so it must never be the basis of such a result.
var noWriteCases = conformance{
	"NoOpWritesNothing":                      noOpWritesNothing,
	"StaleCacheGivesNoNoOp":                  staleNoOp,
	"StaleCacheFindsTheNoOp":                 staleFindsNoOp,
	"StaleCacheGivesNoRejection":             staleRejection,
	"StaleCacheFindsTheRejection":            staleFindsRejection,
	"RemovedKeyGivesNoNoOp":                  removedNoOp,
	"NoOpOnAnAbsentKeyHasRevisionZero":       noOpOnAbsentKey,
	"RejectedChangeWritesNothing":            rejectedWritesNothing,
	"FailedChangeLeavesTheDocumentUnchanged": failedLeavesDoc,
	"GroupIsEvaluatedOnTheLatestRevision":    groupOfNoOps,
	"NoOpReturnsTheLatestRevision":           noOpRevision,
	"NextChangeSeesAManualPut":               manualPutSeen,
}

var errRejected = wire.Errorf(wire.AgentDestroyed, "no")

func noOpWritesNothing(t *testing.T, p *bucketFixture, key string) {
	s := newStore(p.replicas[0])
	first := update(t, s, key, store.Origin{}, set("a", 1))
	for _, s := range []*store.Store[tally]{s, newStore(p.replicas[1])} {
		if r := update(t, s, key, store.Origin{}, set("a", 1)); r.Changed || r.Revision != first.Revision {
			t.Errorf("got changed %t at %d, want unchanged at %d", r.Changed, r.Revision, first.Revision)
		}
	}
	wantWrites(t, p.replicas[0], key, 0, 1)
}

func staleNoOp(t *testing.T, p *bucketFixture, key string) {
	a, b := newStore(p.replicas[0]), newStore(p.replicas[1])
	update(t, a, key, store.Origin{}, set("a", 1))
	update(t, b, key, store.Origin{}, set("a", 2))
	wantChanged(t, update(t, a, key, store.Origin{}, set("a", 1)), tally{"a": 1}) // a no-op according to a's cache
	wantWrites(t, p.replicas[0], key, 0, 3)
}

func staleFindsNoOp(t *testing.T, p *bucketFixture, key string) {
	a, b := newStore(p.replicas[0]), newStore(p.replicas[1])
	update(t, a, key, store.Origin{}, set("a", 1))
	second := update(t, b, key, store.Origin{}, set("a", 2))
	if r := update(t, a, key, store.Origin{}, set("a", 2)); r.Changed || r.Revision != second.Revision {
		t.Errorf("got changed %t at %d, want unchanged at %d", r.Changed, r.Revision, second.Revision)
	}
	wantWrites(t, p.replicas[0], key, 0, 2)
}

func staleRejection(t *testing.T, p *bucketFixture, key string) {
	a, b := newStore(p.replicas[0]), newStore(p.replicas[1])
	update(t, a, key, store.Origin{}, set("a", 1))
	update(t, b, key, store.Origin{}, set("a", 2))
	wantChanged(t, update(t, a, key, store.Origin{}, addUnless("a", 1, errRejected)), tally{"a": 3})
}

func staleFindsRejection(t *testing.T, p *bucketFixture, key string) {
	a, b := newStore(p.replicas[0]), newStore(p.replicas[1])
	update(t, a, key, store.Origin{}, set("a", 1))
	update(t, b, key, store.Origin{}, set("a", 2))
	if _, err := a.Update(within(t), key, store.Origin{}, addUnless("a", 2, errRejected)); !errors.Is(err, errRejected) {
		t.Errorf("got %v, want the change's own rejection", err)
	}
	wantDoc(t, view(t, b, key), tally{"a": 2})
}

func removedNoOp(t *testing.T, p *bucketFixture, key string) {
	for _, purge := range []bool{false, true} {
		s := newStore(p.replicas[0])
		update(t, s, key, store.Origin{}, add("a"))
		update(t, s, key, store.Origin{}, set("a", 1))
		p.remove(t, key, purge)
		wantChanged(t, update(t, s, key, store.Origin{}, set("a", 1)), tally{"a": 1})
		p.remove(t, key, purge)
	}
}

func noOpOnAbsentKey(t *testing.T, p *bucketFixture, key string) {
	s := newStore(p.replicas[0])
	nothing := func(tally, uint64) (bool, error) { return false, nil }
	for _, from := range []store.Origin{{}, request(key, "id", "body")} {
		if r := update(t, s, key, from, nothing); r.Changed || r.Revision != 0 {
			t.Errorf("got changed %t at %d, want unchanged at 0", r.Changed, r.Revision)
		}
	}
	wantWrites(t, p.replicas[0], key, 0, 0)
}

func rejectedWritesNothing(t *testing.T, p *bucketFixture, key string) {
	s := newStore(p.replicas[0])
	if _, err := s.Update(within(t), key, store.Origin{}, addUnless("a", 0, errRejected)); !errors.Is(err, errRejected) {
		t.Errorf("got %v, want the change's own rejection", err)
	}
	wantWrites(t, p.replicas[0], key, 0, 0)
}

func failedLeavesDoc(t *testing.T, p *bucketFixture, key string) {
	s := newStore(p.replicas[0])
	update(t, s, key, store.Origin{}, set("a", 1))
	for range 3 { // the last two start from the cached revision
		_, err := s.Update(within(t), key, store.Origin{}, addUnless("a", 1, errRejected))
		wantError(t, err, wire.AgentDestroyed)
	}
	wantDoc(t, view(t, s, key), tally{"a": 1})
	wantChanged(t, update(t, s, key, store.Origin{}, add("b")), tally{"a": 1, "b": 1})
}

// groupOfNoOps queues a batch that, according to the stale cached revision, contains only no-ops
// and rejections.
func groupOfNoOps(t *testing.T, p *bucketFixture, key string) {
	held := newBreakpoint()
	a := newStore(&tap{Log: p.replicas[0], onWrite: func(e []store.Entry, pass func() (uint64, error)) (uint64, error) {
		revision, err := pass()
		held.wait()
		return revision, err
	}})
	first := begin(within(t), a, key, store.Origin{}, set("a", 1))
	held.await(t)
	update(t, newStore(p.replicas[1]), key, store.Origin{}, set("a", 2)) // before a's write is acknowledged
	again := begin(within(t), a, key, store.Origin{}, set("a", 1))
	rejected := begin(within(t), a, key, store.Origin{}, addUnless("a", 1, errRejected))
	held.open()
	if a := outcome(t, first); a.err != nil {
		t.Fatal(a.err)
	}
	wantChanged(t, outcome(t, again).Result, tally{"a": 1})
	if a := outcome(t, rejected); !errors.Is(a.err, errRejected) { // it follows the change that set the counter to 1 again
		t.Errorf("got %v, want the rejection", a.err)
	}
	wantDoc(t, view(t, a, key), tally{"a": 1})
}

func noOpRevision(t *testing.T, p *bucketFixture, key string) {
	a, b := newStore(p.replicas[0]), newStore(p.replicas[1])
	update(t, a, key, store.Origin{}, set("a", 1))
	second := update(t, b, key, store.Origin{}, set("b", 1))
	r := update(t, a, key, store.Origin{}, set("a", 1)) // a no-op on both revisions, but the cached one is stale
	if r.Changed || r.Revision != second.Revision {
		t.Errorf("got changed %t at %d, want unchanged at %d", r.Changed, r.Revision, second.Revision)
	}
	wantDoc(t, r, tally{"a": 1, "b": 1})
}

func manualPutSeen(t *testing.T, p *bucketFixture, key string) {
	s := newStore(p.replicas[0])
	update(t, s, key, store.Origin{}, set("a", 1))
	p.put(t, key, `{"a":5}`)
	wantChanged(t, update(t, s, key, store.Origin{}, set("a", 1)), tally{"a": 1})
	p.put(t, key, `{"a":5}`)
	wantChanged(t, update(t, s, key, store.Origin{}, add("a")), tally{"a": 6})
}
