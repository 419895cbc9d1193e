package resolve_test

import (
	"os"
	"testing"

	"muster/runtime/natstest"
)

// TestMain fails the run if a test leaks a goroutine.
func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }
