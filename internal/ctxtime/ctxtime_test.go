package ctxtime

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleep_EndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		start := time.Now()
		for _, step := range []struct {
			sleep, elapsed time.Duration
			want           bool
		}{{0, 0, true}, {time.Second, time.Second, true}, {time.Hour, 3 * time.Second, false}, {0, 3 * time.Second, false}} {
			if got := Sleep(ctx, step.sleep); got != step.want || time.Since(start) != step.elapsed {
				t.Errorf("Sleep(%v) = %t at %v, want %t at %v", step.sleep, got, time.Since(start), step.want, step.elapsed)
			}
		}
	})
}
