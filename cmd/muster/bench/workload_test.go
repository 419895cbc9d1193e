package bench

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
)

// A workload produces figures even if one request takes longer than a round, and ends if every
// request fails.
func TestBench_SlowOrFailingWorkloadEnds(t *testing.T) {
	for name, c := range map[string]struct {
		takes    time.Duration
		fails    error
		counted  bool
		measured time.Duration
	}{
		"quick": {takes: 5 * time.Millisecond, counted: true, measured: 100 * time.Millisecond},
		// one request in the warm-up, and one that counts
		"slow":     {takes: time.Second, counted: true, measured: 1900 * time.Millisecond},
		"no reply": {takes: time.Second, fails: errors.New("no reply"), measured: 1900 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := &benchmark{samples: map[string]*sample{}, std: cli.Streams{Err: io.Discard}}
				l := workload{name: name, callers: 3, do: func(int, int) (*nats.Msg, error) {
					time.Sleep(c.takes)
					return nil, c.fails
				}}
				if err := b.measure(context.Background(), l, 100*time.Millisecond); err != nil {
					t.Fatal(err)
				}
				s := b.samples[name]
				if counted := len(s.latencies) > 0; counted != c.counted || s.measured != c.measured {
					t.Errorf("%d requests counted, measured for %v; want %v and %v", len(s.latencies), s.measured, c.counted, c.measured)
				}
				if (s.failed > 0) != (c.fails != nil) {
					t.Errorf("%d failed", s.failed)
				}
			})
		})
	}
}
