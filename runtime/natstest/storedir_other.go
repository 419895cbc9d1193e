//go:build !linux

package natstest

import "testing"

// storeDir returns a JetStream store directory that is removed when the test ends.
func storeDir(t testing.TB) string { return t.TempDir() }
