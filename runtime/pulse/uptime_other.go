//go:build !linux

package pulse

import "time"

// suspended returns 0, because the time for which the machine was suspended is only measured on
// Linux. [StallDetector] still detects a stopped process and a stalled NATS connection.
func suspended() time.Duration { return 0 }
