package runtime

import (
	"maps"

	"muster/internal/written"
	"muster/wire"
)

// requestOutcome converts the error from one step of a request's handler into the error for the
// whole request, whose "outcome" detail says whether the request was applied. Errors of read-only
// ops are returned as they are.
//
// A step can only tell that it wrote nothing itself, so its not_applied is checked like an error
// without an outcome. Any other outcome is kept.
func (x *exchange) requestOutcome(e *wire.Error) *wire.Error {
	outcome := e.Details["outcome"]
	if !x.service.fn.Acts(x.op) || outcome != nil && (outcome != wire.NotApplied || !x.op.Changes) {
		return e
	}
	whole := *e
	whole.Details = maps.Clone(e.Details) // requests batched into one write share the error
	var caveat string
	switch {
	case x.ctx.written.Load():
		caveat = "an earlier step of this request may have been stored"
	// A rejection covers the earlier attempts with its id, because their outcome would have replaced it.
	case x.in.RequestID != "" && (e.Status() >= 500 || e.Retryable()):
		caveat = written.OnlyByOthers
		if outcome != nil {
			whole.With(written.AttemptOutcome, wire.NotApplied)
		}
	// A handler may have crashed at any point, and the effects of a sled's ops are not tracked.
	case e.Code == wire.Internal || !x.op.Changes:
	default:
		return whole.With("outcome", wire.NotApplied)
	}
	if caveat != "" && (outcome != nil || e.Code == wire.Contended) { // the message says that nothing was stored
		whole.Message = wire.Errorf(e.Code, "%s; %s", e.Message, caveat).Message
	}
	return whole.With("outcome", wire.Unknown)
}
