package machine

import (
	"testing"

	"muster/internal/testing/tier"
)

// One more event costs about ten times as much CPU.
func TestService_InEveryOrderOfFourEvents(t *testing.T) {
	tier.Slow(t)
	inEveryOrder(t, 4)
}
