package pulse

import "time"

// Align shortens wait so that it ends on a multiple of 250 ms of wall-clock time. A wait below 250
// ms is returned unchanged. Aligning periodic timers lets them share one wakeup: in an idle
// process, waking up and writing to the network cost more than the periodic work itself.
func Align(wait time.Duration) time.Duration {
	const step = 250 * time.Millisecond
	if wait < step {
		return wait
	}
	return wait - time.Duration(time.Now().Add(wait).UnixNano())%step
}
