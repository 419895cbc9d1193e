package acceptance

import (
	"testing"
	"time"

	"muster/internal/network"
)

// ruleLimit is the time to allow for something that the product promises within rule. The rule
// itself is asserted only in fake time. Against a cluster or another server release the same test
// runs in real time, where the limit is generous.
func ruleLimit(rule time.Duration) time.Duration {
	if network.Replaced() {
		return rule
	}
	return rule + startLimit
}

// shortTTL is the TTL of a lease that a test first relies on and then waits out. In real time it
// must outlast the delays of a busy machine.
func shortTTL() time.Duration {
	if network.Replaced() {
		return 3 * time.Second
	}
	return 15 * time.Second
}

// within2s fails the test if f takes longer than a caller may have to wait to learn of an outage.
func within2s(t *testing.T, what string, f func()) {
	t.Helper()
	began := time.Now()
	f()
	if took := time.Since(began); took > ruleLimit(2*time.Second) {
		t.Errorf("%s was answered after %v", what, took)
	}
}
