package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"

	"muster/internal/ctxtime"
	"muster/runtime/payload"
	"muster/runtime/server"
	"muster/wire"
)

// This file sends requests to a process that is not a micro service and is not trusted, such as a
// hive. The requester chooses a reply subject that only this process may publish to, so that the
// process cannot answer other requests.

// AskAt is like [Bus.Ask], but receives the reply on replySubject, which must be unique.
func (b *Bus) AskAt(ctx context.Context, subject, replySubject string, body, reply any) error {
	data, err := json.Marshal(body)
	if err != nil {
		return fmt.Errorf("encode request to %s: %w", subject, err)
	}
	return b.Forward(ctx, subject, replySubject, nil, data, reply)
}

// permissionRecheck is how often Answer checks whether a missing permission has been granted.
const permissionRecheck = time.Minute

// Only one large reply is in flight at a time, so that the process's pings wait behind at most one.
// If that reply is slow, the requests that have queued meanwhile are rejected. Most are copies of
// the one that was answered.
const (
	largeReply = 8 << 10
	slowReply  = 500 * time.Millisecond
	refuseFor  = 50 * time.Millisecond
)

// Answer serves requests from [Bus.AskAt] on the subjects that match pattern, one at a time, until ctx
// is done. It ignores requests whose reply subject does not match replies. If the NATS user may not
// subscribe to pattern, Answer waits for that permission.
func Answer[In, Out any](ctx context.Context, b *Bus, pattern, replies string, handle func(subject string, body In) (Out, error)) {
	for {
		permitted, err := b.maySubscribe(ctx, pattern)
		wait := permissionRecheck
		if permitted {
			break
		} else if err != nil {
			wait = time.Second
		}
		if errors.Is(err, ErrNotPermitted) || !ctxtime.Sleep(ctx, wait) {
			return
		}
	}
	var refuseUntil time.Time
	sub, err := b.link.NC.Subscribe(pattern, func(m *nats.Msg) {
		if !wire.Within(m.Reply, replies) {
			return
		} else if time.Now().Before(refuseUntil) {
			_ = m.Respond(errorBody(wire.Errorf(wire.Busy, "an earlier reply was still on its way over a slow link; try again")))
			return
		}
		data := answer(m, handle)
		_ = m.Respond(data) // the requester times out
		if sent := time.Now(); len(data) > largeReply && b.link.NC.Flush() == nil && time.Since(sent) > slowReply {
			refuseUntil = time.Now().Add(refuseFor)
		}
	})
	if err == nil { // it fails only if the connection is closed
		<-ctx.Done()
		_ = sub.Unsubscribe()
	}
}

func answer[In, Out any](m *nats.Msg, handle func(string, In) (Out, error)) (data []byte) {
	defer func() { // a fault in a handler must not end a process that supervises others
		if recover() != nil {
			data = errorBody(wire.Errorf(wire.Internal, "the request could not be handled"))
		}
	}()
	var body In
	var reply Out
	err := json.Unmarshal(m.Data, &body) // ignores the fields that newer releases add
	if err == nil {
		reply, err = handle(m.Subject, body)
	}
	if err == nil {
		data, err = payload.Encode(nil, reply)
	}
	if err != nil {
		return errorBody(wire.AsError(err))
	}
	return data
}

func errorBody(e *wire.Error) []byte {
	data, _ := json.Marshal(e.Body("")) // an error body is always valid
	return data
}

// maySubscribe asks the server, because it would log a denied subscription as an error.
func (b *Bus) maySubscribe(ctx context.Context, pattern string) (bool, error) {
	if !b.link.NC.IsConnected() {
		return false, server.NotConnected()
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer b.link.ExpectDenied(wire.APIUserInfo, func() { cancel(ErrNotPermitted) })() // for a user that Muster did not create
	var user server.User
	if err := b.link.Ask(ctx, wire.APIUserInfo, nil, &user); err != nil {
		return false, cmp.Or(context.Cause(ctx), err)
	}
	return user.Data.Permissions == nil || user.Data.Permissions.Subscribe.Covers(pattern), nil
}
