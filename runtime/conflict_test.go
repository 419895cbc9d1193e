package runtime_test

import (
	"errors"
	"testing"

	"muster/runtime/natstest"
	"muster/runtime/store"
)

// A conflict reports the revision that caused it, of either the record or an idempotency record
// earlier in the batch. The store thus knows without a read whether a request with an id may have
// been applied already.
func TestBucket_ConflictReportsTheConflictingRevision(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		k := bucketOf(t, connect(t, natstest.StartOne(t).URL(), 1), testBucket) // a cluster may report only that another write is in flight
		write := func(entries ...store.Entry) (uint64, uint64) {
			t.Helper()
			rev, err := k.Write(within(t), entries)
			c, lost := errors.AsType[*store.Conflict](err)
			if err != nil && !lost {
				t.Fatal(err)
			}
			if lost {
				return 0, c.Found
			}
			return rev, 0
		}
		record, _ := write(store.Entry{Key: "k", Value: []byte("{}")})
		idempotency, _ := write(store.Entry{Key: "_req.x", Value: []byte("{}")})
		for what, c := range map[string]struct {
			entries []store.Entry
			found   uint64
		}{
			"a record":            {[]store.Entry{{Key: "k", Value: []byte("{}")}}, record},
			"a record in a batch": {[]store.Entry{{Key: "_req.y", Value: []byte("{}")}, {Key: "k", Value: []byte("{}")}}, record},
			"an idempotency record": {
				[]store.Entry{{Key: "_req.x", Value: []byte("{}")}, {Key: "k", Value: []byte("{}"), Follows: record}}, idempotency,
			},
		} {
			if rev, found := write(c.entries...); found != c.found {
				t.Errorf("%s: stored at %d, found %d, want %d", what, rev, found, c.found)
			}
		}
	})
}
