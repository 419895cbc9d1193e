package hive

// This file keeps the names that programs written against a release use.

// Deprecated: Use [CheckInterval].
const LookEvery = CheckInterval
