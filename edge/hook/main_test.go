package hook

import (
	"os"
	"testing"

	"muster/runtime/natstest"
)

// TestMain fails if a test leaks a goroutine.
func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }
