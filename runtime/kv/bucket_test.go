package kv

import (
	"testing"
	"time"

	"muster/runtime/link"
)

// Now follows the server's clock, so a new revision does not look old when the local clock is
// wrong.
func TestBucketNow_UsesTheServersClock(t *testing.T) {
	t.Parallel()
	k := &Bucket{state: link.NewPoller(&bucketState{clockOffset: time.Hour})}
	if d := time.Until(k.Now()); d < 59*time.Minute || d > time.Hour {
		t.Errorf("the server's clock is an hour before ours, Now is %v before", d)
	}
}
