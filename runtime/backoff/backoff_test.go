package backoff

import (
	"math"
	"testing"
	"time"
)

func TestAfter_DoublesUpToTheLimit(t *testing.T) {
	for failures, want := range map[int]time.Duration{
		-1: time.Second, 0: time.Second, 1: 2 * time.Second, 4: 16 * time.Second, 5: 30 * time.Second, 63: 30 * time.Second, 64: 30 * time.Second,
		math.MaxInt: 30 * time.Second,
	} {
		if got := After(failures, time.Second, 30*time.Second); got != want {
			t.Errorf("after %d failures: %v, want %v", failures, got, want)
		}
	}
}
