package scan

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"muster/wire"
)

// Every reply may fail or come from a leader that lacks the latest messages.
func TestReadSkipsNoMessage(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		var stored []uint64
		last, gap, size := uint64(0), 1+random.Uint64N(300), random.IntN(2)*segmentBytes/3
		for range random.IntN(400) {
			last += 1 + random.Uint64N(gap)
			stored = append(stored, last)
		}
		var mu sync.Mutex
		value := make([]byte, size)
		next := func(_ context.Context, after uint64) (wire.Revision, error) {
			mu.Lock()
			defer mu.Unlock()
			i, _ := slices.BinarySearch(stored, after+1)
			switch fault := random.IntN(20); {
			case fault == 0:
				return wire.Revision{}, errors.New("timeout")
			case fault == 1, i == len(stored):
				return wire.Revision{}, nil
			}
			return wire.Revision{Revision: stored[i], Value: value}, nil
		}
		var got []uint64
		for after, reads := uint64(0), 0; after < last; reads++ {
			messages, err := Read(t.Context(), next, after, random.Uint64N(2*last))
			if err != nil && messages != nil || reads > 10*len(stored) {
				t.Fatalf("seed %d: read %d returned %d messages and %v", seed, reads, len(messages), err)
			}
			if limit := defaultSegments*(segmentBytes+size) + size; len(messages)*size > limit {
				t.Fatalf("seed %d: one read returned %d bytes", seed, len(messages)*size)
			}
			for _, m := range messages {
				got, after = append(got, m.Revision), m.Revision
			}
		}
		if !slices.Equal(got, stored) {
			t.Fatalf("seed %d: got %v, want %v", seed, got, stored)
		}
	}
}
