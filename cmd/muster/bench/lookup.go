package bench

import (
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// lookupWorkload names the benchmark of service discovery, in which all callers look up the same
// service.
const lookupWorkload = "resolve.lookup"

// registerService registers three backends for the service that lookupWorkload looks up. The
// service is named b.prefix, which is unique to this run.
func (b *benchmark) registerService() error {
	for i := range 3 {
		body := fmt.Appendf(nil, `{"address":"[fd00::%d]:80","ttl":"1h"}`, i+1)
		// The 0 selects the first caller's connection.
		if _, err := b.request(0, wire.Subject(wire.Resolve, "register", b.prefix, fmt.Sprintf("b%d", i)), body); err != nil {
			return fmt.Errorf("register a backend of service %s: %w", b.prefix, err)
		}
	}
	return nil
}

// removeService undoes registerService, if the lookup workload ran.
func (b *benchmark) removeService() error {
	if b.samples[lookupWorkload] == nil {
		return nil
	}
	if _, err := b.request(0, wire.Subject(wire.Resolve, "remove", b.prefix), nil); err != nil && !errors.Is(err, nats.ErrNoResponders) {
		return fmt.Errorf("remove service %s: %w", b.prefix, err)
	}
	return nil
}
