//go:build long

package machine

import "testing"

func TestExplore_TwoHivesWithMoreDisruptions(t *testing.T) { explore(t, "??", 2); explore(t, "?!", 2) }
func TestExplore_ThreeHivesInAnyCondition(t *testing.T)    { explore(t, "???", 0) }
func TestExplore_TwoInheritedHives(t *testing.T)           { explore(t, "!+!", 0) }
