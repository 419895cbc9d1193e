// Package property runs property tests with a fixed random seed, so that they are repeatable and
// cannot fail by chance.
//
// To use another seed, set the RAPID_SEED environment variable or the -rapid.seed flag. The value 0
// selects a random seed.
package property

import (
	"flag"
	"os"
	"testing"

	"pgregory.net/rapid"
)

// seed is the default seed. Its value is arbitrary.
const seed = "20261217"

func init() {
	if os.Getenv("RAPID_SEED") != "" {
		return
	}
	if err := flag.Set("rapid.seed", seed); err != nil {
		panic(err)
	}
}

// Check is [rapid.Check] with the fixed seed.
func Check(t *testing.T, property func(*rapid.T)) {
	t.Helper()

	// Go's test cache notices only the variables that a running test reads, and rapid reads its own
	// before the tests start.
	for _, name := range []string{"RAPID_SEED", "RAPID_CHECKS", "RAPID_STEPS"} {
		if value := os.Getenv(name); value != "" {
			t.Logf("%s=%s", name, value)
		}
	}

	rapid.Check(t, property) //nolint:forbidigo // all other tests call it through this function
}
