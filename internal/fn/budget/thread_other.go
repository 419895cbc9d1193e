//go:build !linux

package budget

import "time"

// threadTime charges nothing. The limits on CPU time apply only on Linux.
func threadTime() time.Duration { return 0 }
