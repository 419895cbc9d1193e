package custom

import (
	"time"

	"muster/wire"
)

// This file defines how status learns of refused messages whose publishers await no acknowledgement.
// Whoever notices such a loss writes its cause to a key of the registry's bucket.

// Loss is a kind of message that was refused.
type Loss string

// The kinds of [Loss].
const (
	LostTriggers Loss = "triggers"
	LostMessages Loss = "messages" // of the function's subscriptions
)

const (
	// LossLifetime is how long status shows a loss.
	LossLifetime = time.Hour
	// LossInterval is the least time between two writes for a loss that continues.
	LossInterval = 10 * time.Second
)

// Key returns the key that records a function's loss. It is among the idempotency records, which every
// user of the registry may write.
func (l Loss) Key(function string) string {
	return wire.IdempotencyKey("loss", []string{function}, string(l))
}
