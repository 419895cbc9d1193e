package declare

import (
	"context"
	"testing"

	"muster/wire"
)

func TestSummary_OneStaleAnswerIsNoBlindness(t *testing.T) {
	for stale, want := range map[int]bool{1: false, 2: true} {
		asked := 0
		s, err := summarize(t.Context(), func(_ context.Context, _ string, _, reply any, _ ...string) error {
			asked++
			reply.(*wire.Fleet).Stale = asked <= stale
			return nil
		})
		if err != nil || s.Stale != want {
			t.Errorf("after %d stale answers: %+v, %v", stale, s, err)
		}
	}
}
