package watch

import (
	"time"

	"muster/wire"
)

// This file keeps the names that programs written against a release use.

// Deprecated: Use [ChangeSet].
type News = ChangeSet

// Deprecated: Use [NewChangeSet].
func NewNews() *ChangeSet { return NewChangeSet() }

// Deprecated: Use [Consumer].
type Hearing = Consumer

// Deprecated: Use [Observation].
type Sight = Observation

// Deprecated: Use [StreamState].
type Told = StreamState

// Deprecated: Use [Mirror.Stale].
func (m *Mirror[T]) Doubt(now time.Time) (since time.Time, err error) { return m.Stale(now) }

// Deprecated: Use [Mirror.OnInternalKey].
func (m *Mirror[T]) Own(onInternal func(r wire.Revision, stored time.Time)) {
	m.OnInternalKey(onInternal)
}
