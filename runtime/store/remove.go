package store

import (
	"context"
	"errors"

	"github.com/nats-io/nuid"

	"muster/wire"
)

// RemoveAt removes a document if it is at that revision; false when the key holds another one, which stays. It is a change
// like others, with an event that has no data.
func (s *Store[D]) RemoveAt(ctx context.Context, key string, revision uint64, from Origin) (removed bool, err error) {
	header := s.header(key, s.cfg.NewID(), revision, []*waiter[D]{{from: from, changed: true}})
	markDeleted(header)
	return removeAt(ctx, s.log, Entry{Key: key, Header: header, Follows: revision})
}

func markDeleted(header map[string][]string) {
	delete(header, wire.HeaderCEDataContentType)
	header[wire.HeaderKVOperation] = []string{wire.KVDelete}
}

// DeleteAt is RemoveAt for what is not kept in a [Store].
func DeleteAt(ctx context.Context, log Log, key string, revision uint64) (removed bool, err error) {
	return removeAt(ctx, log, Entry{Key: key, Header: map[string][]string{wire.HeaderKVOperation: {wire.KVDelete}}, Follows: revision})
}

// PurgeAt removes a key with all revisions it ever had if it is at that revision; false when it holds another one, which stays.
func PurgeAt(ctx context.Context, log Log, key string, revision uint64) (removed bool, err error) {
	header := map[string][]string{wire.HeaderKVOperation: {wire.KVPurge}, wire.HeaderRollup: {wire.RollupSubject}}
	return removeAt(ctx, log, Entry{Key: key, Header: header, Follows: revision})
}

// removeAt writes a marker, and tells whether the key holds nothing then.
func removeAt(ctx context.Context, log Log, marker Entry) (removed bool, err error) {
	unsure := false
	err = insist(ctx, log, func(ctx context.Context) error {
		_, err := log.Write(ctx, []Entry{marker})
		unsure = unsure || errors.Is(err, ErrUnsure)
		return err
	})
	if err == nil {
		markStored(ctx)
		return true, nil
	}
	if _, lost := errors.AsType[*Conflict](err); !lost {
		return false, withOutcome(err, unsure)
	}
	rev, err := Read(ctx, log, marker.Key) // it may be gone, by a write of ours whose answer was lost
	if err != nil {
		return false, withOutcome(err, unsure)
	}
	if unsure && rev.Absent() {
		markStored(ctx)
	}
	return rev.Absent(), nil
}

// Create stores a value under a key that holds nothing, and returns its revision: 0 when something of others is there.
func Create(ctx context.Context, log Log, key string, value []byte) (revision uint64, err error) {
	id := nuid.Next() // tells its own write again whose answer was lost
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
		err = insist(ctx, log, func(ctx context.Context) (err error) {
			revision, err = log.Write(ctx, []Entry{{
				Key: key, Value: value, Follows: rev.Revision, Header: map[string][]string{wire.HeaderCEID: {id}},
			}})
			return err
		})
		if err == nil {
			return revision, nil
		}
		if _, lost := errors.AsType[*Conflict](err); !lost {
			return 0, err
		}
	}
}
