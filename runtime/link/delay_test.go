package link

import (
	"context"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

func TestDelay(t *testing.T) {
	const ms = time.Millisecond
	type sample struct{ at, length time.Duration }
	for _, tc := range []struct {
		name     string
		samples  []sample
		at, want time.Duration
	}{
		{"prompt replies", []sample{{0, 299 * ms}}, 0, 0},
		{"a slow answer", []sample{{0, 800 * ms}}, 1800 * ms, 800 * ms},
		{"a delay expires", []sample{{0, 800 * ms}}, 1801 * ms, 0},
		{"a prompt reply does not end a delay", []sample{{0, 800 * ms}, {10 * ms, ms}}, 20 * ms, 800 * ms},
		{"a shorter delay does not replace it", []sample{{0, 2000 * ms}, {10 * ms, 400 * ms}}, 20 * ms, 2000 * ms},
		{"a shorter delay that expires later replaces it", []sample{{0, 2000 * ms}, {2900 * ms, 400 * ms}}, 4000 * ms, 400 * ms},
		{"a long stall is capped", []sample{{0, time.Hour}}, 0, maxDelay},
	} {
		var d delay
		start := time.Now()
		for _, s := range tc.samples {
			d.observe(s.length, start.Add(s.at))
		}
		if got := d.at(start.Add(tc.at)); got != tc.want {
			t.Errorf("%s: the delay is %v, want %v", tc.name, got, tc.want)
		}
	}
}

// A process that was stalled has not read its replies yet, so their absence is no evidence about
// the server.
func TestRequester_StallDoesNotCauseATimeout(t *testing.T) {
	start := time.Now()
	r := &Requester{
		closing: context.Background(), sweptAt: start,
		pending: map[uint64]pendingRequest{1: {start, func(*nats.Msg, error) {}}},
	}
	now := start.Add(3 * time.Second)
	if late, _ := r.expire(now); len(late) > 0 {
		t.Fatal("the request timed out during a stall")
	}
	for late := []func(){}; len(late) == 0; late, _ = r.expire(now) {
		if now = now.Add(sweepEvery); now.Sub(start) > 8*time.Second {
			t.Fatal("the request never timed out after the stall")
		}
	}
}
