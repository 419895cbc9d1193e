package custom

import (
	"maps"
	"time"
)

// Pause is what an operator has done to a function's queued work. It is stored in the metadata of the bucket's
// stream, which takes none of the quota, which the function cannot change, and which its replicas poll anyway.
type Pause struct {
	Since time.Time // zero unless the function is paused
	// Drop identifies the latest deletion of waiting work. When it changes, replicas forget the work in their memory.
	Drop string
}

const (
	pausedKey = "muster.paused"
	dropKey   = "muster.drop"
)

// PauseOf decodes a stream's metadata.
func PauseOf(metadata map[string]string) Pause {
	text := metadata[pausedKey]
	if text == "" {
		return Pause{Drop: metadata[dropKey]}
	}

	since, err := time.Parse(time.RFC3339Nano, text)
	if err != nil { // it was written by hand
		since = time.Unix(0, 0)
	}
	return Pause{Since: since.UTC(), Drop: metadata[dropKey]}
}

// IsOn reports whether the function is paused.
func (p Pause) IsOn() bool { return !p.Since.IsZero() }

// In returns a copy of a stream's metadata that holds p.
func (p Pause) In(metadata map[string]string) map[string]string {
	result := map[string]string{}
	maps.Copy(result, metadata)

	delete(result, pausedKey)
	if p.IsOn() {
		result[pausedKey] = p.Since.UTC().Format(time.RFC3339Nano)
	}
	if p.Drop != "" {
		result[dropKey] = p.Drop
	}
	return result
}
