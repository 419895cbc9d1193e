package store_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/runtime/store"
	"muster/wire"
)

// request is one call of Update and its outcome.
type request struct {
	name       string // counter that the request increments; shared by requests with the same id and body
	key        string
	id         string // "" for none
	body       string
	idempotent bool     // if set, the request changes nothing when its counter is already positive
	cancel     func()   // makes the caller stop waiting
	earlier    []uint64 // revisions acknowledged for its key before it began

	done bool
	res  store.Result[tally]
	err  error
}

type completion struct {
	r   *request
	res store.Result[tally]
	err error
}

// simulation holds two replicas, the network between them and their bucket, and all requests made
// so far.
type simulation struct {
	*network
	stores      [2]*store.Store[tally]
	waiting     []*call
	requests    []*request
	completions chan completion
}

func newSimulation() *simulation {
	w := &simulation{network: newNetwork(), completions: make(chan completion, 100)}
	for i := range w.stores {
		var ids atomic.Int64
		w.stores[i] = store.New(networkLog{w.bucket, w.network}, codec, store.Config{
			EventType: "test",
			Rand:      func() float64 { return 0 },
			NewID:     func() string { return fmt.Sprintf("write-%d-%d", i, ids.Add(1)) },
		})
	}
	return w
}

func (w *simulation) start(r *request, replica int) {
	for _, other := range w.requests {
		if other.done && other.err == nil && other.key == r.key {
			r.earlier = append(r.earlier, other.res.Revision)
		}
	}
	w.requests = append(w.requests, r)
	var from store.Origin
	if r.id != "" {
		from = store.Origin{RequestID: r.id, MemoKey: wire.IdempotencyKey("set", []string{r.key}, r.id), Digest: r.body}
	}
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	change := func(d tally, _ uint64) (bool, error) {
		if r.idempotent && d[r.name] > 0 {
			return false, nil
		}
		d[r.name]++
		return true, nil
	}
	w.stores[replica].UpdateThen(ctx, r.key, from, change, func(res store.Result[tally], err error) {
		w.completions <- completion{r, res, err}
	})
}

// runUntilIdle lets the stores run until they block on the network, and collects finished requests.
func (w *simulation) runUntilIdle() {
	w.waiting = w.collectCalls(w.waiting, 300*time.Microsecond)
	for {
		select {
		case f := <-w.completions:
			f.r.done, f.r.res, f.r.err = true, f.res, f.err
			f.r.cancel()
		default:
			return
		}
	}
}

// finish heals the network and runs until all requests have completed.
func (w *simulation) finish(t rapid.TB) {
	t.Helper()
	end := time.Now().Add(30 * time.Second)
	for left := true; left; {
		w.runUntilIdle()
		for _, c := range w.waiting {
			w.complete(t, c, arrives)
		}
		left = len(w.waiting) > 0
		w.waiting = nil
		for _, r := range w.requests {
			left = left || !r.done
		}
		if time.Now().After(end) {
			t.Fatal("the requests do not end")
		}
	}
	// The stores may still be working on abandoned requests.
	for calls := w.collectCalls(nil, time.Minute); len(calls) > 0; calls = w.collectCalls(nil, time.Minute) {
		for _, c := range calls {
			w.complete(t, c, arrives)
		}
	}
	for _, c := range w.late {
		_, _ = w.write(t, c.entries) // arrives as late as possible, and must be harmless even if it is stored
	}
}

// TestInvariants checks these properties of two replicas that change the same keys over a faulty
// network:
//
//   - An acknowledged change takes effect once, in the returned revision, and is never lost.
//   - No id takes effect twice, and all its successful attempts have the same outcome.
//   - An id that has succeeded with one body never succeeds with another.
//   - A failed change never takes effect, unless its outcome is reported as unknown.
//   - Revisions only increase.
//   - Every request ends.
func TestInvariants(t *testing.T) {
	t.Parallel()
	property.Check(t, func(rt *rapid.T) {
		rapid.SyncTest(rt, func(rt *rapid.T) {
			w := newSimulation()
			steps := rapid.IntRange(5, 40).Draw(rt, "steps")
			for range steps {
				w.step(rt)
				w.runUntilIdle()
			}
			w.finish(rt)
			w.checkChain(rt)
			w.checkRequests(rt)
		})
	})
}

func (w *simulation) step(t *rapid.T) {
	key := rapid.SampledFrom([]string{"k1", "k1", "k1", "k2"}).Draw(t, "key")
	replica := rapid.IntRange(0, 1).Draw(t, "replica")
	name := fmt.Sprintf("n%d", len(w.requests))
	switch what := rapid.IntRange(0, 19).Draw(t, "what"); {
	case what < 4:
		w.start(&request{name: name, key: key, idempotent: rapid.Bool().Draw(t, "same")}, replica)
	case what < 7:
		w.start(&request{name: name, key: key, id: "id-" + name, body: "body", idempotent: rapid.Bool().Draw(t, "same")}, replica)
	case what < 9 && len(w.requests) > 0: // a retry, on either replica
		if old := rapid.SampledFrom(w.requests).Draw(t, "again"); old.id != "" {
			again := &request{name: old.name, key: old.key, id: old.id, body: old.body, idempotent: old.idempotent}
			if rapid.IntRange(0, 4).Draw(t, "other body") == 0 {
				again.body, again.name = "body of "+name, name
			}
			w.start(again, replica)
		}
	case what == 9 && len(w.requests) > 0:
		rapid.SampledFrom(w.requests).Draw(t, "abandoned").cancel()
	case what == 10:
		w.editManually(t, key, rapid.SampledFrom([]string{"put", "del", "purge"}).Draw(t, "manual edit"))
	case what == 11 && len(w.late) > 0:
		c := rapid.SampledFrom(w.late).Draw(t, "arrives late")
		w.late = slices.DeleteFunc(w.late, func(other *call) bool { return other == c })
		_, _ = w.write(t, c.entries)
	case len(w.waiting) > 0:
		i := rapid.IntRange(0, len(w.waiting)-1).Draw(t, "call")
		fate := rapid.SampledFrom([]int{arrives, arrives, arrives, replyLost, replyLost, requestLost, spuriousConflict, disconnected}).Draw(t, "fate")
		c := w.waiting[i]
		w.waiting = slices.Delete(w.waiting, i, i+1)
		w.complete(t, c, fate)
	}
}

func (w *simulation) checkRequests(t *rapid.T) {
	effects := w.effects()
	byID := map[string]*request{}
	for _, r := range w.requests {
		if effects[r.name] > 1 {
			t.Errorf("%s took effect %d times", r.describe(), effects[r.name])
		}
		if r.err != nil {
			w.checkFailed(t, r, effects[r.name])
			continue
		}
		w.checkSucceeded(t, r, effects[r.name])
		if r.id == "" {
			continue
		}
		if first := byID[r.key+r.id]; first == nil {
			byID[r.key+r.id] = r
		} else if first.body != r.body || first.res.Revision != r.res.Revision || first.res.Changed != r.res.Changed {
			t.Errorf("two successes of one id: %s and %s", first.describe(), r.describe())
		}
	}
}

func (w *simulation) checkSucceeded(t *rapid.T, r *request, effect int) {
	switch {
	case r.res.Changed && effect != 1:
		t.Errorf("%s was acknowledged and took effect %d times", r.describe(), effect)
	case r.res.Changed && w.revisions[r.res.Revision].doc[r.name] != 1:
		t.Errorf("%s is missing from its revision: %v", r.describe(), w.revisions[r.res.Revision].doc)
	case r.id == "" && !r.res.Changed && effect != 0:
		t.Errorf("%s changed nothing and took effect %d times", r.describe(), effect)
	}
	if !r.res.Partial && r.res.Doc[r.name] != w.revisions[r.res.Revision].doc[r.name] {
		t.Errorf("%s returned %v, but %v is stored", r.describe(), r.res.Doc, w.revisions[r.res.Revision].doc)
	}
	if r.id != "" { // a retry's revision is its first attempt's
		return
	}
	for _, earlier := range r.earlier {
		if r.res.Revision != 0 && (r.res.Revision < earlier || r.res.Changed && r.res.Revision == earlier) {
			t.Errorf("%s, and revision %d was acknowledged before it began", r.describe(), earlier)
		}
	}
}

// checkFailed verifies that a failed request had no effect, unless its outcome is reported as
// unknown or another attempt of the request may have succeeded.
func (w *simulation) checkFailed(t *rapid.T, r *request, effect int) {
	e, ok := errors.AsType[*wire.Error](r.err)
	if !ok {
		t.Errorf("%s did not fail with a *wire.Error", r.describe())
		return
	}
	if e.Code == wire.CorruptRecord || e.Code == wire.Internal || e.Code == wire.TooLarge {
		t.Errorf("%s: no injected fault explains this error", r.describe())
	}
	if e.Code == wire.RequestIDReused {
		if !slices.ContainsFunc(w.requests, func(o *request) bool { return o.id == r.id && o.body != r.body }) {
			t.Errorf("%s: the id was not reused", r.describe())
		}
	}
	if e.Details["outcome"] == wire.Unknown {
		return
	}
	for _, other := range w.requests {
		if other != r && other.name == r.name && (other.err == nil || wire.AsError(other.err).Details["outcome"] == wire.Unknown) {
			return
		}
	}
	if effect != 0 {
		t.Errorf("%s took effect, but did not report an unknown outcome", r.describe())
	}
}

func (r *request) describe() string {
	return fmt.Sprintf("request %s on %s (id %q, body %q): revision %d, changed %t, error %v", r.name, r.key, r.id, r.body, r.res.Revision, r.res.Changed, r.err)
}
