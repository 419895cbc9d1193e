package pulse

import (
	"time"

	"golang.org/x/sys/unix"
)

// suspended returns how long the machine has been suspended since boot, or 0 if the clocks cannot
// be read. CLOCK_BOOTTIME includes suspended time, and CLOCK_MONOTONIC does not.
func suspended() time.Duration {
	var boot, monotonic unix.Timespec
	if unix.ClockGettime(unix.CLOCK_MONOTONIC, &monotonic) != nil || unix.ClockGettime(unix.CLOCK_BOOTTIME, &boot) != nil {
		return 0
	}
	return time.Duration(boot.Nano() - monotonic.Nano())
}
