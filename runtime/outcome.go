package runtime

import (
	"maps"

	"muster/wire"
)

// requestOutcome turns the error of one step into the error of the whole request.
//
// A step that reports not_applied or Contended knows only that it wrote nothing itself. The caller
// takes that as a promise about the request, which is false if an earlier step of the handler
// stored a change, or if another attempt with the same request id did or still will.
func (x *exchange) requestOutcome(e *wire.Error) *wire.Error {
	outcome := e.Details["outcome"]
	unwritten := outcome == wire.NotApplied || outcome == nil && e.Code == wire.Contended
	if !x.op.Changes || !unwritten {
		return e
	}
	var caveat string
	switch {
	case x.deadline.stored.Load():
		caveat = "an earlier step of this request was stored"
	case x.in.RequestID != "":
		caveat = "another attempt with this request id may have been applied, so repeat the request with the same id"
	default:
		return e
	}
	unknown := wire.Errorf(e.Code, "%s; %s", e.Message, caveat).Because(e.Unwrap())
	unknown.Details = maps.Clone(e.Details) // the requests of a group commit share one error
	return unknown.With("outcome", wire.Unknown)
}
