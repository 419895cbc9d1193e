package runtime_test

import (
	"os"
	"testing"

	"muster/runtime/natstest"
)

// The run fails if a goroutine of a test or its servers is still running at the end.
func TestMain(m *testing.M) {
	os.Exit(natstest.Main(m))
}
