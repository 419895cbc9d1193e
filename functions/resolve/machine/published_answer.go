package machine

import (
	"fmt"
	"time"

	"github.com/go-json-experiment/json"

	"muster/wire"
)

// Published is a service's published answer: a copy of its answer at the time of writing, with the
// age and TTL that readers need to decide later whether the answer is still fresh. The resolver
// writes it to the key-value bucket [wire.BucketResolved] every few seconds. The key expires if no
// process rewrites it.
type Published struct {
	wire.Copy[Backend]

	ttl time.Duration // parsed from the TTL field; 0 if there is none, as for non-DNS sources
}

// DecodePublished decodes and validates a published answer.
func DecodePublished(value []byte) (*Published, error) {
	c := &Published{}
	err := json.Unmarshal(value, c)
	if err == nil {
		c.ttl, err = c.Lasts() // validates the status, and parses the TTL
	}
	if err != nil {
		return nil, fmt.Errorf("decode resolved answer: %w", err)
	}
	return c, nil
}
