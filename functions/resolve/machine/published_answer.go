package machine

import (
	"fmt"
	"time"

	"github.com/go-json-experiment/json"

	"muster/wire"
)

// Copied is a service's published answer: a copy of its lookup answer at the time of writing, with
// the age and TTL that readers need to decide later whether it is still fresh. One elected replica
// writes it to the resolved bucket ([wire.BucketResolved]) every few seconds. The key expires if no
// replica rewrites it.
type Copied struct {
	wire.Copy[Backend]

	ttl time.Duration // parsed from the TTL field; 0 if there is none, as for non-DNS sources
}

// DecodeCopied decodes and validates a published answer.
func DecodeCopied(value []byte) (*Copied, error) {
	c := &Copied{}
	err := json.Unmarshal(value, c)
	if err == nil {
		c.ttl, err = c.Lasts()
	}
	if err != nil {
		return nil, fmt.Errorf("decode resolved answer: %w", err)
	}
	return c, nil
}
