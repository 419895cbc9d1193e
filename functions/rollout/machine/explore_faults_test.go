package machine

import (
	"testing"

	"muster/internal/testing/tier"
)

func TestExplore_TwoHivesInAnyCondition(t *testing.T) {
	tier.Slow(t)
	explore(t, "??", 0)
}
func TestExplore_ThreeHivesWithTwoFaults(t *testing.T) {
	tier.Slow(t)
	explore(t, "+?+", 2)
}
