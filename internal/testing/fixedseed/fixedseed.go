// Package fixedseed fixes the random seed of property tests, so that they are repeatable and cannot
// fail by chance. The tests of each package that uses pgregory.net/rapid import it for its side
// effect.
//
// To use another seed, set the RAPID_SEED environment variable or the -rapid.seed flag. The value 0
// selects a random seed.
package fixedseed

import (
	"flag"
	"os"

	_ "pgregory.net/rapid" // registers the -rapid.seed flag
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
