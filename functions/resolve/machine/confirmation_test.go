package machine

import (
	"testing"
	"time"
)

// An answer may hold for an hour. That its confirmation was not stored must not wait for the next one.
func TestConfirmation_IsTriedUntilItIsStored(t *testing.T) {
	var c confirmThrottle
	observed := time.Unix(1000, 0)
	now := observed
	for range 3 {
		if !c.allow(observed, now) {
			t.Fatal("it is not tried")
		}
		if c.allow(observed, now.Add(confirmInterval-1)) {
			t.Error("it is tried at once again")
		}
		now = now.Add(confirmInterval)
	}
	c.confirmed = observed
	if c.allow(observed, now.Add(time.Hour)) {
		t.Error("it is stored, and tried again")
	}
	if !c.allow(observed.Add(time.Second), now) {
		t.Error("a newer one is not stored")
	}
}
