package store

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nuid"

	"muster/wire"
)

// This file has the conditional deletes and the conditional create. They are compare-and-set writes
// that go directly to the Log, and bypass the store's per-key queues.

// RemoveAt deletes the document under key if it is at the given revision. removed is true if the
// key is absent afterwards, even if another writer deleted it. It is false if the key holds a
// document at another revision, which is left in place. Like any other change, the deletion is
// published as a CloudEvent; that event has no data. origin describes the request, for the event's
// headers.
func (s *Store[D]) RemoveAt(ctx context.Context, key string, revision uint64, origin Origin) (removed bool, err error) {
	header := s.eventHeaders(key, s.cfg.NewID(), revision, time.Time{}, []*waiter[D]{{origin: origin, changed: true}})
	markDeleted(header)
	return writeMarker(ctx, s.log, Entry{Key: key, Header: header, Follows: revision})
}

// markDeleted turns the headers of a revision into those of a tombstone.
func markDeleted(header map[string][]string) {
	delete(header, wire.HeaderCEDataContentType)
	header[wire.HeaderKVOperation] = []string{wire.KVDelete}
}

// DeleteAt is like [Store.RemoveAt], for data that no [Store] manages. It writes no event headers.
func DeleteAt(ctx context.Context, log Log, key string, revision uint64) (removed bool, err error) {
	return writeMarker(ctx, log, Entry{Key: key, Header: map[string][]string{wire.HeaderKVOperation: {wire.KVDelete}}, Follows: revision})
}

// PurgeAt is like [DeleteAt], but also removes the key's history.
func PurgeAt(ctx context.Context, log Log, key string, revision uint64) (removed bool, err error) {
	header := map[string][]string{wire.HeaderKVOperation: {wire.KVPurge}, wire.HeaderRollup: {wire.RollupSubject}}
	return writeMarker(ctx, log, Entry{Key: key, Header: header, Follows: revision})
}

// writeMarker writes a delete or purge tombstone and reports whether the key is absent afterwards.
func writeMarker(ctx context.Context, log Log, marker Entry) (removed bool, err error) {
	maybeStored := false
	_, err = withRetries(ctx, log, func(ctx context.Context) (uint64, error) {
		revision, err := log.Write(ctx, []Entry{marker})
		maybeStored = maybeStored || errors.Is(err, ErrUnacknowledged)
		return revision, err
	})
	if err == nil {
		return true, nil
	}
	if _, conflict := errors.AsType[*Conflict](err); !conflict {
		return false, markUnknownIf(err, maybeStored)
	}
	// the conflict may be with an earlier attempt that was stored but not acknowledged
	rev, err := Read(ctx, log, marker.Key)
	if err != nil {
		return false, markUnknownIf(err, maybeStored)
	}
	return rev.Absent(), nil
}

// Create stores value under key if the key is absent, and returns the new revision. It returns 0
// and no error if another writer's value is already there.
func Create(ctx context.Context, log Log, key string, value []byte) (revision uint64, err error) {
	id := nuid.Next() // identifies this write if its acknowledgement is lost
	for {
		rev, err := Read(ctx, log, key)
		switch {
		case err != nil:
			return 0, err
		case !rev.Absent() && rev.First(wire.HeaderCEID) == id:
			return rev.Revision, nil
		case !rev.Absent():
			return 0, nil
		}
		revision, err = withRetries(ctx, log, func(ctx context.Context) (uint64, error) {
			return log.Write(ctx, []Entry{{
				Key: key, Value: value, Follows: rev.Revision, Header: map[string][]string{wire.HeaderCEID: {id}},
			}})
		})
		if err == nil {
			return revision, nil
		}
		if _, conflict := errors.AsType[*Conflict](err); !conflict {
			return 0, err
		}
	}
}
