package reader

import (
	"time"

	"github.com/nats-io/nats.go"
)

// DrainTimeout is the longest time for which [Drain] waits.
const DrainTimeout = 2 * time.Second

// Drain ends NATS subscriptions, and waits up to [DrainTimeout] for the messages that the server
// has already sent to be delivered.
func Drain(subs ...*nats.Subscription) {
	for _, s := range subs {
		_ = s.Drain() // fails only if the connection is closed
	}
	end := time.Now().Add(DrainTimeout)
	for _, s := range subs {
		for s.IsValid() && time.Now().Before(end) {
			time.Sleep(time.Millisecond)
		}
	}
}
