package custom

// This file defines how a replica has the registry create and grow its function's streams.

// OpGrow is the registry's op that takes a [Grow], and is answered with [Grown].
const OpGrow = "grow"

// Grow is a replica's request for the storage that its function needs now.
type Grow struct {
	// New has the meaning of [Report.New], but the streams begin small.
	New bool `json:"new,omitzero"`
}

// Grown is the reply to [Grow].
type Grown struct {
	// Refusal says why a stream has less space than it should, and what to do. It is empty otherwise.
	Refusal string `json:"refusal,omitzero"`
}

// QuotaCommand returns the command that sets a function's quota, for advice.
func QuotaCommand(function string) string { return "muster function quota " + function + " SIZE" }
