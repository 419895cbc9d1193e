package ingress

import (
	"cmp"
	"crypto/rand"
	"net/http"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/runtime/payload"
	"muster/wire"
)

// This file defines the ingress's own errors. They have the same body as a function's.

// Error codes that only the ingress returns.
const (
	unauthenticated  wire.Code = "Unauthenticated"
	forbidden        wire.Code = "Forbidden"
	notFound         wire.Code = "NotFound"
	methodNotAllowed wire.Code = "MethodNotAllowed"
	requestTimeout   wire.Code = "RequestTimeout"
)

var statuses = map[wire.Code]int{
	unauthenticated: http.StatusUnauthorized, forbidden: http.StatusForbidden, notFound: http.StatusNotFound,
	methodNotAllowed: http.StatusMethodNotAllowed, requestTimeout: http.StatusRequestTimeout,
}

func refuse(code wire.Code, format string, args ...any) *wire.Error {
	return wire.Errorf(code, format, args...).WithStatus(statuses[code])
}

// wrongMethod refuses a request for something that needs the method allow.
func wrongMethod(what, allow string) *wire.Error {
	return refuse(methodNotAllowed, "%s needs the method %s", what, allow).With("allow", allow)
}

func tooLarge(size int64) *wire.Error {
	return wire.Errorf(wire.TooLarge, "the body exceeds the limit of %d bytes", payload.Max).With("size", size).With("limit", payload.Max)
}

// errorBody encodes e. requestID is "" if the request has none.
func errorBody(e *wire.Error, requestID string) []byte {
	if e.Details["outcome"] == nil {
		e.With("outcome", wire.NotApplied)
	}
	if e.Retryable() && requestID != "" { // another attempt with that id may have been applied
		e.With("outcome", wire.Unknown)
	}
	// The details hold only strings and integers, so encoding cannot fail.
	body, _ := json.Marshal(e.Body(cmp.Or(requestID, rand.Text())), json.Deterministic(true), jsontext.AllowInvalidUTF8(true))
	return body
}
