package pulse

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAlign_WaitsEndTogetherAndNeverLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ends := map[int64]bool{}
		for range 100 {
			wait := Align(time.Second)
			if wait > time.Second || wait <= 750*time.Millisecond || Align(time.Millisecond) != time.Millisecond {
				t.Fatalf("a second is %v, a millisecond %v", wait, Align(time.Millisecond))
			}
			ends[time.Now().Add(wait).UnixNano()] = true
			time.Sleep(10 * time.Millisecond)
		}
		if len(ends) != 4 {
			t.Errorf("waits that began within a second end at %d times", len(ends))
		}
	})
}
