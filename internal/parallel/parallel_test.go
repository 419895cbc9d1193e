package parallel

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

var errRead = errors.New("read failed")

func TestMap_KeepsOrderAndLimitsConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		items := make([]int, MaxReads+1)
		for i := range items {
			items[i] = i
		}
		start := time.Now()
		got, err := Map(t.Context(), items, func(_ context.Context, n int) (int, error) {
			time.Sleep(time.Second)
			return n, nil
		})
		if took := time.Since(start); err != nil || !slices.Equal(got, items) || took != 2*time.Second {
			t.Errorf("got %v, %v after %v; want the items after 2s", got, err, took)
		}
	})
}

func TestMap_FirstErrorCancelsOtherCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, err := Map(t.Context(), []bool{false, true}, func(ctx context.Context, fails bool) (int, error) {
			if fails {
				return 0, errRead
			}
			<-ctx.Done()
			return 0, ctx.Err()
		})
		if !errors.Is(err, errRead) {
			t.Errorf("got %v, want %v", err, errRead)
		}
	})
}

func TestForEach_ContinuesAfterError(t *testing.T) {
	var calls atomic.Int32
	err := ForEach(5, 2, func(int) error { calls.Add(1); return errRead })
	if !errors.Is(err, errRead) || calls.Load() != 5 {
		t.Errorf("got %v after %d calls, want %v after 5", err, calls.Load(), errRead)
	}
}
