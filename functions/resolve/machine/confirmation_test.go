package machine

import (
	"testing"
	"time"
)

// A DNS answer may be valid for an hour, so a failed confirmation is retried without waiting for
// the next answer.
func TestConfirmation_IsRetriedUntilStored(t *testing.T) {
	var c confirmThrottle
	observed := time.Unix(1000, 0)
	now := observed
	for range 3 {
		if !c.allow(observed, now) {
			t.Fatal("the confirmation was not attempted")
		}
		if c.allow(observed, now.Add(confirmInterval-1)) {
			t.Error("the confirmation was retried without a delay")
		}
		now = now.Add(confirmInterval)
	}
	c.confirmed = observed
	if c.allow(observed, now.Add(time.Hour)) {
		t.Error("a stored confirmation was retried")
	}
	if !c.allow(observed.Add(time.Second), now) {
		t.Error("a newer confirmation was not attempted")
	}
}
