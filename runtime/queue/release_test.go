package queue

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"

	"muster/runtime/spec"
)

func TestWorker_ReleasedItemWaitsInTheQueue(t *testing.T) {
	var acks ackLog
	w, bucket := newOfflineWorker(slog.New(slog.DiscardHandler), func(_ context.Context, _ string, a spec.Attempt) spec.Progress {
		if a.N > 0 {
			return spec.Progress{}
		}
		return spec.Progress{Wait: time.Millisecond, Release: true}
	})
	deliver(t, w, bucket, "r1", 1, time.Now(), &acks)
	if w.goroutines.Wait(); !slices.Equal(acks.entries, []string{"r1 (nak)"}) || len(w.items) != 0 {
		t.Errorf("acks are %q, and %d items are in progress", acks.entries, len(w.items))
	}
}
