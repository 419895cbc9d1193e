package reserve

import (
	"errors"

	"muster/wire"
)

// limitDetail marks a refusal among the details of an error.
const limitDetail, limitFunctions = "limit", "functions"

// Refusal returns the error for a new custom function that does not fit. Its code is a retryable one,
// because a released replica takes any other to mean that the registry is too old for the request.
func Refusal(cause string) *wire.Error {
	return wire.Errorf(wire.Unavailable, "there is no space for another function: %s", cause).
		With("reason", wire.JetStreamUnavailable).
		With(limitDetail, limitFunctions)
}

// IsRefusal reports whether err is from [Refusal]. A retry then fails until an operator makes space.
func IsRefusal(err error) bool {
	e, isReply := errors.AsType[*wire.Error](err)
	return isReply && e.Details[limitDetail] == limitFunctions
}
