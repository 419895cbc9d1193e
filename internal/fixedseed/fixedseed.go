// Package fixedseed makes property tests repeatable, so that they cannot fail by chance. The tests of
// each package that uses rapid import it for its side effect.
//
// RAPID_SEED or -rapid.seed chooses another seed, and the value 0 a random one.
package fixedseed

import (
	"flag"
	"os"

	_ "pgregory.net/rapid" // defines the flag
)

// seed is used unless another one is chosen.
const seed = "20261217"

func init() {
	if os.Getenv("RAPID_SEED") != "" {
		return
	}
	if err := flag.Set("rapid.seed", seed); err != nil {
		panic(err)
	}
}
