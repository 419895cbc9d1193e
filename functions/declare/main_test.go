package declare

import (
	"os"
	"testing"

	"muster/runtime/natstest"
)

// TestMain fails the run if the tests leak any of Muster's goroutines.
func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }
