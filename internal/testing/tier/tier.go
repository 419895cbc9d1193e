// Package tier decides which tests run. The environment variable TEST_TIER selects a tier, and each
// tier includes those before it:
//
//	quick  the default, for every edit; it needs only Go
//	slow   adds the tests that call [Slow]; every CI run includes them
//	full   adds the tests that call [Full], for a release
//
// Tiers are not build tags, so all tests are always compiled and vetted, and only once.
package tier

import (
	"cmp"
	"os"
	"os/exec"
	"slices"
	"testing"
)

var tiers = []string{"quick", "slow", "full"}

// Slow skips a test in the quick tier. It is for tests that take more than half a second, or that
// need more than Go.
func Slow(t testing.TB) {
	t.Helper()
	skipBelow(t, "slow")
}

// Full skips a test in all tiers but the full one. It is for tests that take minutes, and for slow
// tests whose inputs rarely change.
func Full(t testing.TB) {
	t.Helper()
	skipBelow(t, "full")
}

// Needs is [Slow] for a test that runs other programs. If one is missing, the test is skipped, except
// in CI, where it fails.
func Needs(t testing.TB, programs ...string) {
	t.Helper()
	Slow(t)

	for _, program := range programs {
		if _, err := exec.LookPath(program); err == nil {
			continue
		}
		if os.Getenv("CI") != "" {
			t.Fatalf("%s is not on the PATH; install it, and list it in .ci/programs", program)
		}
		t.Skipf("%s is not on the PATH; install it, or use .ci/run test", program)
	}
}

func skipBelow(t testing.TB, tier string) {
	t.Helper()

	// Go's test cache notices only the variables that a running test reads.
	selected := cmp.Or(os.Getenv("TEST_TIER"), "quick")
	if !slices.Contains(tiers, selected) {
		t.Fatalf("TEST_TIER is %q; set it to quick, slow or full", selected)
	}

	if slices.Index(tiers, selected) < slices.Index(tiers, tier) {
		t.Skipf("needs TEST_TIER=%s", tier)
	}
}
