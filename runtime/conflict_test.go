package runtime_test

import (
	"errors"
	"testing"

	"muster/runtime/natstest"
	"muster/runtime/store"
)

// A conflict names the revision that was in the way: of the record, or of a memo before it. So a store knows without a read whether a
// request with an id may have been carried out before.
func TestBucket_AConflictNamesWhatWasInTheWay(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		k := bucketOf(t, connect(t, natstest.StartOne(t).URL(), 1), testBucket) // several may say only that another write is under way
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
		memo, _ := write(store.Entry{Key: "_memo.x", Value: []byte("{}")})
		for what, c := range map[string]struct {
			entries []store.Entry
			found   uint64
		}{
			"a record":            {[]store.Entry{{Key: "k", Value: []byte("{}")}}, record},
			"a record in a batch": {[]store.Entry{{Key: "_memo.y", Value: []byte("{}")}, {Key: "k", Value: []byte("{}")}}, record},
			"a memo": {
				[]store.Entry{{Key: "_memo.x", Value: []byte("{}")}, {Key: "k", Value: []byte("{}"), Follows: record}}, memo,
			},
		} {
			if rev, found := write(c.entries...); found != c.found {
				t.Errorf("%s: stored at %d, found %d, want %d", what, rev, found, c.found)
			}
		}
	})
}
