package natstest

import (
	"testing"
	"time"
)

// Eventually returns as soon as cond holds and fails the test if it still does
// not after limit. what completes the sentence "not within 5s: ...". cond runs in
// the caller's goroutine, at once and then every few milliseconds; the limit
// costs nothing when cond holds, so be generous with it. Time in which the machine
// stood still, and with it all that is waited for, does not count.
func Eventually(t testing.TB, limit time.Duration, what string, cond func() bool) {
	t.Helper()
	const shortest, longest = 2 * time.Millisecond, 50 * time.Millisecond
	const halt = 250 * time.Millisecond // nobody waits longer for a turn on two busy cores
	end := time.Now().Add(limit)
	for pause := shortest; ; pause = min(2*pause, longest) {
		if cond() {
			return
		}
		left := time.Until(end)
		if left <= 0 {
			t.Fatalf("not within %v: %s", limit, what)
			return
		}
		woken := time.Now().Add(min(pause, left))
		<-time.After(min(pause, left))
		if stood := time.Since(woken); stood > halt {
			end = end.Add(stood)
		}
	}
}

// OnTime calls try once, and fails the test with its error.
//
// Deprecated: Assert timing rules in [FakeTime]. OnTime remains only because it was released.
func OnTime(t testing.TB, try func() error) {
	t.Helper()
	if err := try(); err != nil {
		t.Fatal(err)
	}
}
