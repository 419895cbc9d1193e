package store

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"muster/wire"
)

// Memory is an in-memory [Log] for testing code that uses the store. It behaves like a JetStream
// bucket that retains [KeptRevisions] revisions per key; a conformance test suite runs against both.
type Memory struct {
	mu       sync.Mutex
	bucket   string
	revision uint64                      // latest revision of the whole bucket
	byKey    map[string][]storedRevision // history of each key, oldest first
	fault    func(op string, key string) error
}

type storedRevision struct {
	Revision
	expires time.Time // zero for no expiry
}

// NewMemory returns an empty bucket with the given name.
func NewMemory(bucket string) *Memory {
	return &Memory{bucket: bucket, byKey: map[string][]storedRevision{}}
}

// Fault installs a fault injector. f is called with the bucket locked, and an error from f fails
// the operation. op is "last", "after", "at" or "write" before the method of that name runs;
// Confirm also uses "last". op is "acked" after a write has been stored: an error then simulates a
// lost acknowledgement, and the write stays stored.
func (m *Memory) Fault(f func(op, key string) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = f
}

func (m *Memory) injectFault(op, key string) error {
	if m.fault == nil {
		return nil
	}
	return m.fault(op, key)
}

// Bucket implements [Log].
func (m *Memory) Bucket() string { return m.bucket }

// Epoch implements [Log]. A Log changes its epoch to invalidate cached reads. A Memory is never
// recreated or disconnected, so its epoch is constant.
func (m *Memory) Epoch() uint64 { return 0 }

// MaxValue implements [Log]. The limit is NATS's default payload size less an allowance for
// headers.
func (m *Memory) MaxValue() int { return 1<<20 - 16<<10 }

// unexpired drops the expired revisions of key and returns the rest. m.mu must be held.
func (m *Memory) unexpired(key string) []storedRevision {
	revs := slices.DeleteFunc(m.byKey[key], func(r storedRevision) bool { return !r.expires.IsZero() && time.Now().After(r.expires) })
	if revs != nil {
		m.byKey[key] = revs
	}
	return revs
}

// Confirm implements [Log]. It passes callback a function that reports whether a revision is still
// the latest of its key.
func (m *Memory) Confirm(callback func(func(string, uint64) bool)) {
	go callback(func(key string, rev uint64) bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		revs := m.unexpired(key)
		return m.injectFault("last", key) == nil && len(revs) > 0 && revs[len(revs)-1].Revision.Revision == rev
	})
}

// Last implements [Log]. It returns the latest revision of key, or the zero Revision.
func (m *Memory) Last(_ context.Context, key string) (Revision, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.injectFault("last", key); err != nil {
		return Revision{}, err
	}
	if revs := m.unexpired(key); len(revs) > 0 {
		return revs[len(revs)-1].Revision, nil
	}
	return Revision{}, nil
}

// After implements [Log]. It returns the oldest revision of key after rev, or the zero Revision.
func (m *Memory) After(_ context.Context, key string, rev uint64) (Revision, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.injectFault("after", key); err != nil {
		return Revision{}, err
	}
	for _, r := range m.unexpired(key) {
		if r.Revision.Revision > rev {
			return r.Revision, nil
		}
	}
	return Revision{}, nil
}

// At implements [Log]. It returns the revision with the number rev, of any key, or ErrGone if that
// revision is not stored.
func (m *Memory) At(_ context.Context, rev uint64) (Revision, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.injectFault("at", ""); err != nil {
		return Revision{}, err
	}
	for key := range m.byKey {
		for _, r := range m.unexpired(key) {
			if r.Revision.Revision == rev {
				return r.Revision, nil
			}
		}
	}
	return Revision{}, ErrGone
}

// Write implements [Log]. It stores all entries and returns the last revision written. If the
// latest revision of any key (0 for none) differs from its entry's Follows, it stores nothing and
// returns a [*Conflict].
func (m *Memory) Write(_ context.Context, entries []Entry) (uint64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.injectFault("write", entries[len(entries)-1].Key); err != nil {
		return 0, err
	}
	for _, e := range entries {
		last := uint64(0)
		if revs := m.unexpired(e.Key); len(revs) > 0 {
			last = revs[len(revs)-1].Revision.Revision
		}
		if last != e.Follows && !e.Unconditional {
			return 0, &Conflict{Found: last}
		}
	}
	for _, e := range entries {
		r := storedRevision{Revision: Revision{Key: e.Key, Value: e.Value, Header: e.Header}}
		operation := r.Revision.First(wire.HeaderKVOperation)
		r.Marker, r.Purge = operation != "", operation == wire.KVPurge
		if r.Purge {
			m.byKey[e.Key] = nil
		}
		if e.TTL > 0 {
			r.expires = time.Now().Add(e.TTL)
		}
		m.append(r)
	}
	return m.revision, m.injectFault("acked", entries[len(entries)-1].Key)
}

// Send implements [Log]. It is the asynchronous form of Write.
func (m *Memory) Send(e Entry, callback func(uint64, error)) {
	go func() { callback(m.Write(context.Background(), []Entry{e})) }()
}

// append stores r under the next revision number and trims the key's history. m.mu must be held.
func (m *Memory) append(r storedRevision) {
	m.revision++
	r.Revision.Revision, r.Time = m.revision, time.Now()
	revs := append(m.unexpired(r.Key), r)
	if len(revs) > KeptRevisions {
		revs = slices.Clone(revs[len(revs)-KeptRevisions:])
	}
	m.byKey[r.Key] = revs
}

// Put stores a value unconditionally and without headers, like "nats kv put".
func (m *Memory) Put(key string, value []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.append(storedRevision{Revision: Revision{Key: key, Value: value}})
}

// Delete writes a tombstone for key, like "nats kv del". If purge is true, it also removes the
// key's history.
func (m *Memory) Delete(key string, purge bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if purge {
		m.byKey[key] = nil
	}
	m.append(storedRevision{Revision: Revision{Key: key, Marker: true, Purge: purge}})
}

// Keys implements [Log]. It includes keys whose latest revision is a tombstone. It omits keys that
// contain a dot, which hold auxiliary data such as idempotency records.
func (m *Memory) Keys(context.Context) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var keys []string
	for key := range m.byKey {
		if len(m.unexpired(key)) > 0 && !strings.ContainsRune(key, '.') {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys, nil
}
