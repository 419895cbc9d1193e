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

	"muster/internal/network"
	"muster/internal/testing/memnet"
)

// FakeTime runs test in a [synctest] bubble, which has a fake clock. The NATS servers, clients and
// muster commands that the test starts run their real code, connected by an in-memory network. The
// clock starts at the current time and advances only while every goroutine is blocked. A timeout
// therefore costs no real time, and the load on the machine cannot change the outcome.
//
// Inside the bubble:
//
//   - Connect with [Connect] or with code that dials through muster/internal/network, not with
//     nats.Connect or package net. Real sockets and clusters do not work.
//   - The clock does not advance while a goroutine waits for a child process.
//   - Computation takes no fake time. A loop that runs until some time has passed must also sleep.
//   - Do not call t.Run or t.Parallel. Call FakeTime in each subtest instead.
//   - The clock does not advance while a goroutine waits for a mutex. If the goroutine that holds the
//     mutex waits for a timer, the test hangs. After three minutes of real time, FakeTime prints all
//     stacks and exits the process.
//
// The calling test must not be parallel: nats.go pools its timers globally, and a timer must not be
// used outside the bubble that created it.
//
// If NATSTEST_SERVERS selects a cluster or NATSTEST_RELEASE selects an external nats-server binary,
// the servers need real sockets. FakeTime then calls t.Parallel and runs test in real time.
func FakeTime(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	if serverCount() > 1 || defaultRelease() != "" {
		t.Parallel()
		test(t)
		return
	}
	t.Setenv("NATSTEST_FAKE_TIME", "1") // t.Setenv panics in a parallel test, which enforces the rule against parallel tests
	startGlobalGoroutines()
	emptyPools()
	defer emptyPools()
	defer network.Replace(&memnet.Network{})()
	defer time.AfterFunc(hangTimeout, func() { reportHang(t.Name()) }).Stop()
	defer tolerateServerLeaks(t)

	now := time.Now().Round(0)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(now)) // a bubble's clock starts in the year 2000
		t.Cleanup(func() { time.Sleep(exitGracePeriod) })
		test(t)
	})
}

const (
	// hangTimeout is the real time after which a bubble is considered hung.
	hangTimeout = 3 * time.Minute
	// exitGracePeriod is the fake time that goroutines get to exit after the test's cleanup.
	exitGracePeriod = 3 * time.Minute
)

// startGlobalGoroutines starts the goroutines that live as long as the process, so that they do not
// belong to any bubble: nats-server's access-time clock (package ats) and the os/signal loop.
var startGlobalGoroutines = sync.OnceFunc(func() {
	ats.Register()
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGPIPE)
	signal.Stop(signals)
})

// emptyPools empties every sync.Pool, so that no pooled timer enters or leaves a bubble. Emptying a
// pool takes two garbage collections.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}

// reportHang prints the stacks of all goroutines and exits the process.
func reportHang(test string) {
	fmt.Fprintf(os.Stderr, "natstest: %s hangs in fake time; look for a goroutine that is not durably blocked:\n\n%s\n", test, allStacks())
	os.Exit(1)
}

// tolerateServerLeaks recovers from the panic that synctest raises when goroutines are still
// blocked at the end of a bubble. Call it with defer. It ignores the goroutines that nats-server
// sometimes leaks at shutdown, but fails the test if a leaked goroutine has Muster code on its
// stack.
func tolerateServerLeaks(t *testing.T) {
	cause := recover()
	if cause == nil {
		return
	}
	if !strings.Contains(fmt.Sprint(cause), "main bubble goroutine has exited") {
		panic(cause)
	}
	for stack := range strings.SplitSeq(allStacks(), "\n\n") {
		header, calls, _ := strings.Cut(stack, "\n")
		id, _, _ := strings.Cut(header, "[")
		if strings.Contains(header, "synctest bubble") && strings.Contains("\n"+calls, "\nmuster/") && !reportedLeaks[id] {
			reportedLeaks[id] = true
			t.Errorf("a goroutine outlives the test:\n%s", stack)
		}
	}
}

// reportedLeaks holds the IDs of leaked goroutines that have already failed a test, so that they do
// not fail later tests too.
var reportedLeaks = map[string]bool{}

func allStacks() string {
	buf := make([]byte, 16<<20)
	return string(buf[:runtime.Stack(buf, true)])
}
