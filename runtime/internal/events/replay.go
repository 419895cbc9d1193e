package events

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nuid"

	"muster/runtime/server"
	"muster/runtime/store"
	"muster/wire"
)

// replaySkipped produces events for writes that the events stream skipped. After a KV bucket's
// sequence has gone backwards, for example through a restore, its writes reuse sequences that the
// events stream has already copied. replaySkipped finds those writes and writes the current value
// of each affected key again, so that one event stands in for all skipped changes of that key.
// event is the last event that was copied from the bucket, and event.revision is its bucket
// sequence.
func (s *Source) replaySkipped(ctx context.Context, event lastEvent) error {
	origin, err := s.bucket.Get(ctx, server.GetRequest{Seq: event.revision})
	if err != nil || origin.Revision != 0 && event.isCopyOf(origin) { // the sequence was not reused
		return err
	}
	r, err := s.firstSkipped(ctx, event)
	if err != nil {
		return err
	}
	skipped := map[string]skippedWrites{}
	for r.Revision != 0 && r.Revision <= event.revision {
		n, _ := strconv.Atoi(r.First(wire.HeaderCEChanges))
		skipped[r.Key] = skippedWrites{last: r, changes: skipped[r.Key].changes + max(n, 1)}
		if r, err = s.firstRecordFrom(ctx, r.Revision+1); err != nil { // skips internal keys, which produce no events
			return err
		}
	}
	for _, writes := range skipped {
		if err := s.rewrite(ctx, writes, event.revision); err != nil {
			return err
		}
	}
	if len(skipped) > 0 {
		s.link.Log.Warn("rewrote records whose latest changes produced no events", "bucket", s.spec.Name, "records", len(skipped))
	}
	return nil
}

// skippedWrites summarizes the revisions of one key that produced no event.
type skippedWrites struct {
	last    store.Revision
	changes int // one revision can combine several changes
}

// isCopyOf reports whether the event was copied from rev: both have the same ID and value, and rev
// was stored no later than the event, allowing for a second of clock skew.
func (e lastEvent) isCopyOf(rev store.Revision) bool {
	id := rev.Header[wire.HeaderCEID]
	return !rev.Time.After(e.stored.Add(time.Second)) && e.header.Get(wire.HeaderCEID) == strings.Join(id, "") && bytes.Equal(rev.Value, e.data)
}

// firstSkipped finds by binary search the first revision that was written after the event but has a
// sequence no higher than the event's. The result has Revision 0 if there is none.
func (s *Source) firstSkipped(ctx context.Context, event lastEvent) (first store.Revision, err error) {
	for low, high := uint64(1), event.revision; low <= high; {
		middle := low + (high-low)/2
		r, err := s.firstRecordFrom(ctx, middle)
		switch {
		case err != nil:
			return first, err
		case r.Revision == 0 || r.Revision > event.revision:
			high = middle - 1
		case r.Time.After(event.stored):
			first, high = r, middle-1
		default:
			low = r.Revision + 1
		}
	}
	return first, nil
}

// rewrite writes the current value of a key again, with the CloudEvents headers of its last skipped
// write. The header ce-instead marks the new revision as a stand-in. lastCopied is the last
// sequence that the events stream copied. If a revision of the key above lastCopied already has
// that header, another process has done the rewrite, and nothing is written.
func (s *Source) rewrite(ctx context.Context, skipped skippedWrites, lastCopied uint64) error {
	key := skipped.last.Key
	for {
		current, err := s.bucket.Last(ctx, key)
		if err != nil {
			return err
		}
		for r := (store.Revision{Revision: lastCopied}); r.Revision < current.Revision; {
			if r, err = s.bucket.After(ctx, key, r.Revision); err != nil {
				return err
			}
			if r.Revision == 0 || r.Header[wire.HeaderCEInstead] != nil {
				return nil
			}
		}
		// Follows makes the write a compare-and-set on that revision.
		e := store.Entry{Key: key, Value: current.Value, Follows: current.Revision, Header: map[string][]string{}}
		for name, value := range skipped.last.Header {
			if strings.HasPrefix(name, wire.HeaderCEPrefix) {
				e.Header[name] = value
			}
		}
		if current.Marker { // the key is deleted, so write a delete marker
			e.Header[wire.HeaderKVOperation] = []string{wire.KVDelete}
		}
		e.Header[wire.HeaderCEID] = []string{nuid.Next()}
		e.Header[wire.HeaderCEPrevious] = []string{strconv.FormatUint(current.Revision, 10)}
		e.Header[wire.HeaderCEInstead] = []string{strconv.FormatUint(skipped.last.Revision, 10)}
		if skipped.changes > 1 {
			e.Header[wire.HeaderCEChanges] = []string{strconv.Itoa(skipped.changes)}
		}
		_, err = s.bucket.Write(ctx, []store.Entry{e})
		if _, conflicted := errors.AsType[*store.Conflict](err); !conflicted {
			return err
		}
	}
}
