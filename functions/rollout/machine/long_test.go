package machine

import (
	"testing"

	"muster/internal/testing/tier"
)

func TestExplore_TwoHivesWithMoreDisruptions(t *testing.T) {
	tier.Full(t)
	explore(t, "??", 2)
	explore(t, "?!", 2)
}
func TestExplore_ThreeHivesInAnyCondition(t *testing.T) {
	tier.Full(t)
	explore(t, "???", 0)
}
func TestExplore_TwoInheritedHives(t *testing.T) {
	tier.Full(t)
	explore(t, "!+!", 0)
}
