package hook

// This file keeps the names that programs written against a release use.

// Deprecated: Use [CheckFailure].
type No = CheckFailure

// Deprecated: Use [Orphan.Stop].
func (o Orphan) End() { o.Stop() }
