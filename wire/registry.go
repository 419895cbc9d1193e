package wire

import "time"

// This file defines the messages of the registry, which keeps track of custom functions.

// Registry is the name of the registry function.
const Registry = "registry"

// BucketFunctions holds the latest reports of each custom function's replicas, by function name.
const BucketFunctions = "muster_functions"

// CustomFunctions is the reply to registry.list.
type CustomFunctions struct {
	Functions []CustomFunction `json:"functions"`
	Next      string           `json:"next"` // [Page.After] for the next page; "" on the last page
}

// CustomFunction is the status of one custom function.
type CustomFunction struct {
	Function string    `json:"function"`
	Replicas int       `json:"replicas"`           // those that have reported within the last 10 s
	Versions []string  `json:"versions"`           // of those replicas
	LastSeen time.Time `json:"last_seen,omitzero"` // when a replica last reported
	Bytes    int64     `json:"bytes"`              // size of the function's bucket
	MaxBytes int64     `json:"max_bytes"`          // the bucket's limit; 0 for none
	Problems []string  `json:"problems"`           // empty if the function is running and healthy
	Paused   time.Time `json:"paused,omitzero"`    // since when its queued work is paused

	Deployment *Deployment `json:"deployment,omitzero"` // only in [FunctionStatus], if the nodes host the function
}

// States of a custom function.
const (
	FunctionHealthy     = "healthy"
	FunctionUnhealthy   = "unhealthy"         // it runs, and has a problem
	FunctionSilent      = "silent"            // no replica has reported within the last 10 s
	FunctionPaused      = "paused"            // it runs, but starts no queued work
	FunctionDeadLetters = "with_dead_letters" // it has no other problem; only in [FunctionStatus]
)

// State returns [FunctionHealthy], [FunctionUnhealthy], [FunctionPaused] or [FunctionSilent].
func (f CustomFunction) State() string {
	switch {
	case f.Replicas == 0:
		return FunctionSilent
	case !f.Paused.IsZero():
		return FunctionPaused
	case len(f.Problems) > 0:
		return FunctionUnhealthy
	}
	return FunctionHealthy
}

// Unregistered is the reply to registry.remove.
type Unregistered struct {
	Function string `json:"function"`
	Changed  bool   `json:"changed"` // false if the function was not registered
	// Unfinished means that some of its sends and fetches are not dead letters yet. Repeat the request.
	Unfinished bool `json:"unfinished,omitzero"`
}
