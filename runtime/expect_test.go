package runtime_test

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"muster/internal/network"
	"muster/runtime/store"
	"muster/wire"
)

// storeResult is the result of an update or a view.
type storeResult struct {
	store.Result[tally]
	err error
}

// inFakeTime reports whether the test runs in fake time. Cluster tests do not, and with
// NATSTEST_SERVERS or NATSTEST_RELEASE set no test does.
func inFakeTime() bool {
	return network.Replaced() || time.Now().Year() == 2000 // a plain synctest bubble starts in 2000
}

// outageLimit is the time within which the store must report an outage.
const outageLimit = 2 * time.Second

// wantWithin checks that at most d has passed since began. It checks nothing in real time, where
// the result would depend on the machine's load.
func wantWithin(t testing.TB, began time.Time, d time.Duration, what string) {
	t.Helper()
	if took := time.Since(began); inFakeTime() && took > d {
		t.Errorf("%s took %v, want at most %v", what, took, d)
	}
}

// retryInRealTime calls do. In real time, where a loaded machine can cause a retryable error, it
// retries such errors. A write with an unknown outcome is retried only if it has a request id.
func retryInRealTime(from store.Origin, do func() error) error {
	for end := time.Now().Add(limit); ; time.Sleep(10 * time.Millisecond) {
		err := do()
		if err == nil || inFakeTime() || time.Now().After(end) {
			return err
		}
		if e := wire.AsError(err); !e.Code.Retryable() || e.Details["outcome"] == wire.Unknown && from.MemoKey == "" {
			return err
		}
	}
}

// update changes a key and fails the test if that fails.
func update(t testing.TB, s *store.Store[tally], key string, from store.Origin, change store.Change[tally]) store.Result[tally] {
	t.Helper()
	var r store.Result[tally]
	err := retryInRealTime(from, func() (err error) {
		r, err = s.Update(within(t), key, from, change)
		return err
	})
	if err != nil {
		t.Fatalf("update %s: %v", key, err)
	}
	return r
}

// begin starts an asynchronous update. When begin returns, the update is queued behind all earlier
// ones.
func begin(ctx context.Context, s *store.Store[tally], key string, from store.Origin, change store.Change[tally]) <-chan storeResult {
	done := make(chan storeResult, 1)
	s.UpdateThen(ctx, key, from, change, func(r store.Result[tally], err error) { done <- storeResult{r, err} })
	return done
}

// outcome waits for the result of an update that begin started.
func outcome(t testing.TB, done <-chan storeResult) storeResult {
	t.Helper()
	select {
	case a := <-done:
		return a
	case <-time.After(limit):
		t.Fatalf("no outcome within %v", limit)
		return storeResult{}
	}
}

func view(t testing.TB, s *store.Store[tally], key string) store.Result[tally] {
	t.Helper()
	var r store.Result[tally]
	err := retryInRealTime(store.Origin{}, func() (err error) {
		r, err = s.View(within(t), key)
		return err
	})
	if err != nil {
		t.Fatalf("view %s: %v", key, err)
	}
	return r
}

// wantChanged checks that r reports a change that produced want, and returns its revision.
func wantChanged(t testing.TB, r store.Result[tally], want tally) uint64 {
	t.Helper()
	if !r.Changed || r.Revision == 0 {
		t.Errorf("got changed %t at revision %d, want a change", r.Changed, r.Revision)
	}
	wantDoc(t, r, want)
	return r.Revision
}

func wantDoc(t testing.TB, r store.Result[tally], want tally) {
	t.Helper()
	if diff := cmp.Diff(want, r.Doc); diff != "" {
		t.Errorf("document (-want +got):\n%s", diff)
	}
}

// wantSame checks that a retry returned the same result as the first attempt.
func wantSame(t testing.TB, what string, first, got store.Result[tally]) {
	t.Helper()
	if got.Revision != first.Revision || got.Changed != first.Changed || got.Partial {
		t.Errorf("%s: got revision %d, changed %t, partial %t; the first outcome was revision %d, changed %t",
			what, got.Revision, got.Changed, got.Partial, first.Revision, first.Changed)
	}
	if diff := cmp.Diff(first.Doc, got.Doc); diff != "" {
		t.Errorf("%s: document (-first +retry):\n%s", what, diff)
	}
}

// wantError checks an error's code and details. details holds alternating names and values.
func wantError(t testing.TB, err error, code wire.Code, details ...any) {
	t.Helper()
	e, ok := errors.AsType[*wire.Error](err)
	if !ok || e.Code != code {
		t.Errorf("got error %v, want %s", err, code)
		return
	}
	for i := 0; i < len(details); i += 2 {
		if got := e.Details[details[i].(string)]; got != details[i+1] {
			t.Errorf("%s has details %v, want %v = %v", code, e.Details, details[i], details[i+1])
		}
	}
}

// wantWrites checks that key has gained want revisions, given that it had before revisions.
func wantWrites(t testing.TB, log store.Log, key string, before, want int) {
	t.Helper()
	if got := len(history(t, log, key)) - before; got != want {
		t.Errorf("%s gained %d revisions, want %d", key, got, want)
	}
}

// wantChain checks that every revision refers to its predecessor, and returns the total number of
// changes in the revisions.
func wantChain(t testing.TB, revs []store.Revision) (changes int) {
	t.Helper()
	for i, r := range revs {
		if i > 0 {
			if want, got := strconv.FormatUint(revs[i-1].Revision, 10), header(r, wire.HeaderCEPrevious); got != want {
				t.Errorf("revision %d names the predecessor %q, want %s", r.Revision, got, want)
			}
		}
		n := 1
		if v := header(r, wire.HeaderCEChanges); v != "" {
			var err error
			if n, err = strconv.Atoi(v); err != nil || n < 2 {
				t.Errorf("revision %d has the invalid change count %q", r.Revision, v)
			}
		}
		changes += n
	}
	return changes
}
