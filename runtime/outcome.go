package runtime

import (
	"maps"

	"muster/wire"
)

// requestOutcome converts the error from one step of a request's handler into the error for the
// whole request. Errors of read-only operations (op.Changes is false) are returned as they are.
//
// An error whose "outcome" detail is not_applied, or that has no outcome and the code Contended (too
// many write conflicts), means only that the failed step wrote nothing. The caller would read it as
// a guarantee that the request had no effect. That is false if an earlier step of the handler stored
// a change. It may also be false if the request has an id (idempotency key), because another attempt
// with that id may have been applied, or may yet be. In both cases requestOutcome returns a copy of
// the error with the outcome unknown.
func (x *exchange) requestOutcome(e *wire.Error) *wire.Error {
	outcome := e.Details["outcome"]
	unwritten := outcome == wire.NotApplied || outcome == nil && e.Code == wire.Contended
	if !x.op.Changes || !unwritten {
		return e
	}
	var caveat string
	switch {
	case x.ctx.stored.Load():
		caveat = "an earlier step of this request was stored"
	case x.in.RequestID != "":
		caveat = "another attempt with this request id may have been applied, so repeat the request with the same id"
	default:
		return e
	}
	unknown := wire.Errorf(e.Code, "%s; %s", e.Message, caveat).Because(e.Unwrap())
	unknown.Details = maps.Clone(e.Details) // requests batched into one write share the error
	return unknown.With("outcome", wire.Unknown)
}
