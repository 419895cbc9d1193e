package natstest

import (
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats-server/v2/server/ats"

	"muster/internal/memnet"
	"muster/internal/network"
)

// FakeTime runs test in a [synctest] bubble. The servers, clients and commands that it starts are the
// real ones, connected by an in-memory network. The clock starts at the current date and advances only
// while every goroutine is blocked. A timeout therefore costs no real time, and the load on the
// machine cannot change the outcome.
//
// Inside the bubble:
//
//   - Connect with [Connect] or through Muster's own code, not with nats.Connect or package net.
//     Real sockets and clusters do not work. The clock stands still while a child process is awaited.
//   - Work takes no time. A loop that runs until some time has passed must also sleep.
//   - Do not call t.Run or t.Parallel. Call FakeTime in each subtest instead.
//   - A goroutine that waits for a mutex stops the clock. If the holder of that mutex waits for a
//     timer, the test hangs, and FakeTime prints all stacks and ends the process.
//
// The test must not be parallel: nats.go pools its timers globally, and a timer must not leave its
// bubble. With NATSTEST_SERVERS or NATSTEST_RELEASE set, the servers need real sockets, so test runs
// in real time, and in parallel.
func FakeTime(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	if several > 1 || release != "" {
		t.Parallel()
		test(t)
		return
	}
	t.Setenv("NATSTEST_FAKE_TIME", "1") // panics in a parallel test
	startGlobals()
	emptyPools()
	defer emptyPools()
	defer network.Replace(&memnet.Network{})()
	defer time.AfterFunc(hangLimit, func() { reportHang(t.Name()) }).Stop()
	defer tolerateServerLeaks(t)

	now := time.Now().Round(0)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(now))
		t.Cleanup(func() { time.Sleep(windDown) })
		test(t)
	})
}

const (
	// hangLimit is the real time after which a bubble counts as hung.
	hangLimit = 3 * time.Minute
	// windDown is the fake time in which goroutines may finish after a test's cleanup.
	windDown = 3 * time.Minute
)

// startGlobals starts the goroutines that last as long as the process, so that no bubble owns them:
// the server's access-time clock and the signal handler.
var startGlobals = sync.OnceFunc(func() {
	ats.Register()
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGPIPE)
	signal.Stop(signals)
})

// emptyPools empties every sync.Pool, which takes two garbage collections.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}

func reportHang(test string) {
	fmt.Fprintf(os.Stderr, "natstest: %s hangs in fake time; look for a goroutine that is not durably blocked:\n\n%s\n", test, stacks())
	os.Exit(1)
}

// tolerateServerLeaks recovers from the panic of a bubble in which goroutines stay blocked. A server
// that is shut down sometimes leaves one behind. A goroutine of Muster's fails the test.
func tolerateServerLeaks(t *testing.T) {
	cause := recover()
	if cause == nil {
		return
	}
	if !strings.Contains(fmt.Sprint(cause), "main bubble goroutine has exited") {
		panic(cause)
	}
	for stack := range strings.SplitSeq(stacks(), "\n\n") {
		header, calls, _ := strings.Cut(stack, "\n")
		id, _, _ := strings.Cut(header, "[")
		if strings.Contains(header, "synctest bubble") && strings.Contains("\n"+calls, "\nmuster/") && !reportedLeaks[id] {
			reportedLeaks[id] = true
			t.Errorf("a goroutine outlives the test:\n%s", stack)
		}
	}
}

// reportedLeaks keeps a leaked goroutine from failing later tests too.
var reportedLeaks = map[string]bool{}

func stacks() string {
	buf := make([]byte, 16<<20)
	return string(buf[:runtime.Stack(buf, true)])
}
