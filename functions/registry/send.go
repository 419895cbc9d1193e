package registry

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strconv"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/custom"
	"muster/runtime"
	"muster/runtime/payload"
	"muster/wire"
)

// This file makes the requests whose replies custom functions await. A function cannot make them
// itself, because no other function may publish to its inbox. The subject names the sender and the
// target's op, so the sender's grants authorize each request.

func (r *registry) sendOps() []runtime.Op {
	return []runtime.Op{runtime.NewOp[wire.Raw, wire.Raw](runtime.Op{
		Name: custom.OpSend, Description: "request an op for a custom function, and return its reply", IDs: []string{"function", "target", "op"},
		Private: true, Added: true,
	}, r.send)}
}

func (r *registry) send(ctx context.Context, req *runtime.Request[wire.Raw]) (any, error) {
	function, target, op := req.IDs[0], req.IDs[1], req.IDs[2]
	var send custom.Send
	if err := payload.Decode(req.Body, &send); err != nil {
		return nil, err
	}
	isToken := func(token string) bool { _, ok := wire.UnescapeKey(token); return ok }
	if len(send.Keys) == 0 || len(send.Keys) > 2 || slices.ContainsFunc(send.Keys, func(token string) bool { return !isToken(token) }) {
		return nil, wire.Invalid("keys", "a send needs one or two keys")
	}
	header := map[string][]string{
		wire.HeaderRequestID: {wire.TriggerID(custom.Source(function), send.ID)}, wire.HeaderFunction: {function},
		wire.HeaderExpires: {wire.OneLine(send.Expires)}, wire.HeaderHops: {strconv.Itoa(send.Hops)},
	}
	if final := req.Header[custom.HeaderFinal]; final != nil {
		header[custom.HeaderFinal] = final
	}
	if req.Origin.Trace != "" {
		header[wire.HeaderTraceparent] = []string{req.Origin.Trace}
	}
	// Every custom function may publish to the reply subject, so that must be unguessable.
	var reply jsontext.Value
	err := r.bus.Forward(ctx, wire.Subject(target, op, send.Keys...), r.inbox+"."+rand.Text(), header, send.Body, &reply)
	if _, isReply := errors.AsType[*wire.Error](err); err != nil && !isReply {
		return nil, wire.Errorf(wire.Unavailable, "%s.%s does not reply; check that the function runs and has that op", target, op).Because(err)
	}
	return wire.Raw(reply), err
}
