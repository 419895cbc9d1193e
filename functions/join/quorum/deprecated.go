package quorum

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Violations].
func Broken(err error) []*RuleError { return Violations(err) }
