package runtime

import "github.com/nats-io/nats.go"

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Election].
type Chair = Election

// Deprecated: Use [Observation].
type Sight = Observation

// Deprecated: Use [ChangeSet].
type News = ChangeSet

// Deprecated: Use [NewChangeSet].
func NewNews() *ChangeSet { return NewChangeSet() }

// Deprecated: Use [FromDeadLetter].
func Revived(subject string, header nats.Header, data []byte) *nats.Msg {
	return FromDeadLetter(subject, header, data)
}

// Deprecated: Use [AccountBoundary].
type Border = AccountBoundary

// Deprecated: Use [AccountBoundaryOf].
func BorderOf(inside, outside []Permissions) AccountBoundary {
	return AccountBoundaryOf(inside, outside)
}
