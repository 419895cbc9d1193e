//go:build faults

package machine

import "testing"

func TestExplore_TwoHivesInAnyCondition(t *testing.T)  { explore(t, "??", 0) }
func TestExplore_ThreeHivesWithTwoFaults(t *testing.T) { explore(t, "+?+", 2) }
