package custom

import (
	"fmt"
	"strings"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// This file defines how a function's schemas reach the ingress, which needs them while no replica runs.

const (
	// DefineInterval is the time between the [Define] requests of a replica.
	DefineInterval = 15 * time.Second
	// MaxDefinition limits the bytes of a function's schemas.
	MaxDefinition = 128 << 10
)

// Define asks the registry to store a function's schemas.
type Define struct {
	Schemas jsontext.Value `json:"schemas"` // the reply of the function's op "schema"
	// Starting means that the replica has not been heard yet. Its schemas then replace those of another
	// version that is still running.
	Starting bool `json:"starting,omitzero"`
}

// DefinitionKey returns the key in [wire.BucketFunctions] that holds a function's schemas. It has two
// tokens, so that no registry lists it as a function.
func DefinitionKey(function string) string { return "_definition." + function }

// CheckWebhookSecret returns an error unless a function may have signatures checked with the named
// secret. A function that could name any secret could test guesses of its value.
func CheckWebhookSecret(name string) error {
	if !wire.ValidName(name) || !strings.HasPrefix(name, "webhook") {
		return fmt.Errorf("%.80q cannot be a webhook's secret: use a name that begins with webhook, such as webhook-github", name)
	}
	return nil
}
