package pulse

import "time"

// InStep shortens a wait of a quarter of a second or more by less than that, so that it ends together with others. For a replica that has
// nothing to do, waking up and sending cost more than what it looks at then.
func InStep(wait time.Duration) time.Duration {
	const step = 250 * time.Millisecond
	if wait < step {
		return wait
	}
	return wait - time.Duration(time.Now().Add(wait).UnixNano())%step
}
