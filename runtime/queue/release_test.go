package queue

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"

	"muster/runtime/spec"
)

func TestWorker_WhatIsReleasedWaitsInTheQueue(t *testing.T) {
	var told settled
	w, bucket := workerFor(slog.New(slog.DiscardHandler), func(_ context.Context, _ string, a spec.Attempt) spec.Progress {
		if a.N > 0 {
			return spec.Progress{}
		}
		return spec.Progress{Wait: time.Millisecond, Release: true}
	})
	handOut(t, w, bucket, "r1", 1, time.Now(), &told)
	if w.all.Wait(); !slices.Equal(told.of, []string{"r1 is to come again"}) || len(w.now) != 0 {
		t.Errorf("the queue is told %q, and %d items are in hand", told.of, len(w.now))
	}
}
