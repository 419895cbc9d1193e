package bench

import (
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// lookupWorkload returns the service discovery workload. It registers a service with three
// backends, which all callers then look up. compare builds the formatter of the ratios, given the
// workload's name.
func (b *benchmark) lookupWorkload(compare func(name string) func() string) workload {
	const name = "resolve.lookup"
	subject := wire.Subject(wire.Resolve, "lookup", b.prefix)
	return workload{
		name: name, callers: b.Callers, compare: compare(name),
		prepare: func() error {
			for i := range 3 {
				body := fmt.Appendf(nil, `{"address":"[fd00::%d]:80","ttl":"1h"}`, i+1)
				if _, err := b.request(0, wire.Subject(wire.Resolve, "register", b.prefix, fmt.Sprintf("b%d", i)), body); err != nil {
					return fmt.Errorf("register a backend of service %s: %w", b.prefix, err)
				}
			}
			return nil
		},
		do: func(i, _ int) (*nats.Msg, error) { return b.request(i, subject, nil) },
	}
}

// removeService removes the service that lookupWorkload registered, if that workload ran.
func (b *benchmark) removeService() error {
	if b.samples["resolve.lookup"] == nil {
		return nil
	}
	if _, err := b.request(0, wire.Subject(wire.Resolve, "remove", b.prefix), nil); err != nil && !errors.Is(err, nats.ErrNoResponders) {
		return fmt.Errorf("remove service %s: %w", b.prefix, err)
	}
	return nil
}
