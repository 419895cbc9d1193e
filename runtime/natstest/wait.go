package natstest

import (
	"testing"
	"time"
)

// Eventually polls cond until it returns true, and fails the test if that does not happen within
// timeout. description states the expected condition, such as "the client is connected", and
// appears in the failure message.
//
// cond runs in the caller's goroutine, first immediately and then at intervals that grow from 2 ms
// to 50 ms. A generous timeout does not slow down a passing test. If the whole machine stalls, for
// example because a VM is paused, the deadline is extended by the length of the stall.
func Eventually(t testing.TB, timeout time.Duration, description string, cond func() bool) {
	t.Helper()
	const minPause, maxPause = 2 * time.Millisecond, 50 * time.Millisecond
	const stallThreshold = 250 * time.Millisecond // exceeds normal scheduling delay on two busy cores
	deadline := time.Now().Add(timeout)
	for pause := minPause; ; pause = min(2*pause, maxPause) {
		if cond() {
			return
		}
		remaining := time.Until(deadline)
		if remaining <= 0 {
			t.Fatalf("not within %v: %s", timeout, description)
			return
		}
		expectedWake := time.Now().Add(min(pause, remaining))
		<-time.After(min(pause, remaining))
		if overslept := time.Since(expectedWake); overslept > stallThreshold {
			deadline = deadline.Add(overslept)
		}
	}
}

// OnTime calls try once and fails the test if try returns an error.
//
// Deprecated: Test timing under the fake clock of [FakeTime]. OnTime remains only for
// compatibility.
func OnTime(t testing.TB, try func() error) {
	t.Helper()
	if err := try(); err != nil {
		t.Fatal(err)
	}
}
