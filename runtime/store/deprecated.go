package store

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Decision].
type Verdict = Decision

// Deprecated: Use [IdempotencyTTL].
const MemoTTL = IdempotencyTTL

// Deprecated: Use [ErrUnacknowledged].
var ErrUnsure = ErrUnacknowledged

// Deprecated: Use [CatchPanic].
func Try(f func() error) (err error) { return CatchPanic(f) }
