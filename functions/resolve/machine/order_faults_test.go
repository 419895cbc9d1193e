//go:build faults

package machine

import "testing"

// One more event costs about ten times as much CPU.
func TestService_InEveryOrderOfFourEvents(t *testing.T) { inEveryOrder(t, 4) }
