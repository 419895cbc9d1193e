package sweep_test

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"muster/runtime/sweep"
)

// Overdue operations time out on schedule, including those that begin after an idle period. The
// goroutine then exits, or the synctest bubble would not end.
func TestSweeper_ExpiresOverdueOperations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var underWay, ended []time.Time
		s := sweep.New(time.Second, &mu, func(now time.Time) (late []func(), left bool) {
			underWay = slices.DeleteFunc(underWay, func(end time.Time) bool {
				if now.Before(end) {
					return false
				}
				late = append(late, func() {
					mu.Lock() // the sweeper has released the lock
					defer mu.Unlock()
					ended = append(ended, end)
				})
				return true
			})
			return late, len(underWay) > 0
		})
		for range 2 {
			mu.Lock()
			for _, after := range []time.Duration{3 * time.Second, 5 * time.Second} {
				underWay = append(underWay, time.Now().Add(after))
				s.Begin()
			}
			mu.Unlock()
			for i, want := range []int{0, 1, 2} {
				time.Sleep(2*time.Second + time.Duration(i))
				synctest.Wait()
				mu.Lock()
				if len(ended) != want {
					t.Errorf("after %d sweeps, %d have expired, want %d", i+1, len(ended), want)
				}
				mu.Unlock()
			}
			ended = nil
			time.Sleep(time.Minute)
		}
	})
}
