package caller

import (
	"context"
	"strings"
	"sync/atomic"

	"github.com/nats-io/nats.go"

	"muster/internal/resend"
	"muster/internal/written"
	"muster/wire"
)

// attempts tracks the attempts at one request. A function that refuses one for now reports an unknown
// outcome, because only the caller knows what became of the others.
type attempts struct{ mayBeApplied atomic.Bool }

// request makes an attempt. A copy may be applied, because [resend.Request] does not wait for its reply.
func (a *attempts) request(ctx context.Context, nc *nats.Conn, msg *nats.Msg) (*nats.Msg, error) {
	reply, err := resend.Request(resend.NoteCopies(ctx, &a.mayBeApplied), nc, msg)
	if err != nil || !isRefusedAttempt(reply) {
		a.mayBeApplied.Store(true)
	}
	return reply, err
}

func (a *attempts) wereAllRefused() bool { return !a.mayBeApplied.Load() }

// isRefusedAttempt reports whether reply is an Unavailable error of an attempt that has changed nothing.
func isRefusedAttempt(reply *nats.Msg) bool {
	if reply.Header.Get(wire.HeaderErrorCode) == "" {
		return false
	}

	e := ParseErrorReply(reply.Data)
	if e == nil || e.Code != wire.Unavailable {
		return false
	}
	return e.Details["outcome"] == wire.NotApplied || e.Details[written.AttemptOutcome] == wire.NotApplied
}

// asNotApplied removes the caveat about other attempts from the reply to a refused attempt.
func asNotApplied(response []byte) []byte {
	e := ParseErrorReply(response)
	e.Message = strings.TrimSuffix(e.Message, "; "+written.OnlyByOthers)
	e.Details["outcome"] = wire.NotApplied
	delete(e.Details, written.AttemptOutcome)

	certain, err := Encode(e)
	if err != nil {
		return response
	}
	return certain
}
