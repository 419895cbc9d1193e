package natstest

import (
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

// Main runs a package's tests, eight parallel tests at a time by default, and then checks for
// leaked goroutines. It returns the exit code, so call it from TestMain:
//
//	func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }
//
// Leaks fail the run only if a leaked stack mentions a package of this module ("muster/"), because
// nats-server occasionally leaks goroutines of its own at shutdown.
func Main(m *testing.M) int {
	Parallel(8)
	code := m.Run()
	if code != 0 {
		return code
	}
	leaks := goleak.Find()
	if leaks == nil {
		return 0
	}
	text := leaks.Error()
	if !strings.Contains(text, "muster/") {
		return 0
	}
	fmt.Fprintln(os.Stderr, "leaked goroutines:", text)
	return 1
}

// Parallel sets the default of the -test.parallel flag to n, regardless of the number of CPUs,
// because NATS tests mostly wait for servers and timers. Call it before m.Run. A value on the
// command line takes precedence.
func Parallel(n int) {
	if err := flag.Set("test.parallel", strconv.Itoa(n)); err != nil {
		panic(err)
	}
}
