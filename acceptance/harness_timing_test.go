package acceptance

import (
	"testing"
	"time"

	"muster/internal/network"
)

// promisedLimit returns the timeout for something that Muster promises to do within the given time.
// The promise is asserted exactly only in fake time, where the network is replaced by an in-memory
// one. Against a cluster or another nats-server release the same test runs in real time, and gets a
// generous margin.
func promisedLimit(promised time.Duration) time.Duration {
	if network.Replaced() {
		return promised
	}
	return promised + startLimit
}

// shortTTL returns the TTL for a lease that a test first uses and then lets expire. In real time
// the lease must outlast the delays of a busy machine.
func shortTTL() time.Duration {
	if network.Replaced() {
		return 3 * time.Second
	}
	return 15 * time.Second
}

// within2s fails the test if f takes more than 2 s, the time within which a caller must get an
// error during an outage. what names the request in the failure message.
func within2s(t *testing.T, what string, f func()) {
	t.Helper()
	began := time.Now()
	f()
	if took := time.Since(began); took > promisedLimit(2*time.Second) {
		t.Errorf("%s was answered after %v", what, took)
	}
}
