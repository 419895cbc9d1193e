package natstest

import (
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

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
	for end := time.Now().Add(leakTimeout); ; {
		leaks := goleak.Find() // waits for almost half a second before it reports a goroutine
		if leaks == nil {
			return 0
		}
		stacks := leaks.Error() // goleak provides them in no other form
		if !strings.Contains(stacks, "muster/") {
			return 0
		}
		if time.Now().After(end) {
			fmt.Fprintln(os.Stderr, "leaked goroutines:", stacks)
			return 1
		}
	}
}

// leakTimeout is how long a goroutine may outlive the last test. A request that is in flight when its
// connection closes keeps one running until the request times out.
const leakTimeout = 10 * time.Second

// Parallel sets the default of the -test.parallel flag to n, regardless of the number of CPUs,
// because NATS tests mostly wait for servers and timers. Call it before m.Run. A value on the
// command line takes precedence.
func Parallel(n int) {
	if err := flag.Set("test.parallel", strconv.Itoa(n)); err != nil {
		panic(err)
	}
}
