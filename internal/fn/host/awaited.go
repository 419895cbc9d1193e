package host

import (
	"context"
	"errors"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/reserve"
	"muster/runtime/backoff"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file carries out the effects and sends whose outcome returns to an op. As a job, each may be
// attempted several times. The first attempt with an outcome queues it, atomically with a key
// that must not exist yet, so there is only one.

const (
	donePrefix = custom.DonePrefix
	// lastAttemptWithin exceeds the time in which the runtime would dead-letter a job instead of retrying it.
	lastAttemptWithin = 5 * time.Minute
	sendTimeout       = 10 * time.Second
)

// await makes one attempt at an awaited effect or send.
func (h *host) await(ctx context.Context, r *spec.Request[core.Awaited]) (err error) {
	a, drop := r.Body, h.pause().Drop
	defer func() { h.problems.delivered(r.Origin.Cause, a.Name(), r.Header, err) }()
	done, err := store.Read(ctx, h.bucket, donePrefix+r.Origin.RequestID)
	if err != nil || !done.Absent() {
		return err
	}
	in := core.Input{Key: core.KeyOf(r.IDs[1]), ID: r.Origin.Cause, Hops: r.Origin.Hops, Trace: r.Origin.Trace}
	endSpan := h.startAwaitedSpan(a, &in)
	expires, _ := time.Parse(time.RFC3339, wire.Revision{Header: r.Header}.First(wire.HeaderExpires)) // zero for a replay
	result, err := h.attempt(ctx, call{Awaited: a, in: in, expires: expires})
	endSpan(err)
	var failure *wire.Error
	if err != nil {
		failure = wire.AsError(err)
		isLast := !expires.IsZero() && time.Until(expires) < lastAttemptWithin
		if failure.Retryable() && !isLast {
			return failure
		} else if !store.Awaited(ctx) { // the next attempt may succeed, so this one must not store a failure
			return wire.Errorf(wire.Unavailable, "the replica has given up the attempt: %s", failure.Message)
		}
	}
	in.Time = h.now()
	in.Hops++ // a job does not know the length of its chain, so its hops make an endless one rest
	messages, isHandled, err := h.def.Outcome(a, in, result, failure)
	if err != nil {
		return err
	} else if !isHandled {
		return failure
	} else if failure != nil && failure.Status() >= 500 {
		h.log.Error("awaited work failed", "work", a.Name(), "key", in.Key, "cause", failure)
	}

	lack := h.lacksPendingKeys()
	if lack != nil && len(messages) > 0 { // the outbox has no due times
		ctxtime.Sleep(ctx, messages[0].Due.Sub(in.Time))
	}
	entries, err := h.messageEntries(messages, lack)
	if err != nil {
		return err
	}
	marker := store.Entry{Key: donePrefix + r.Origin.RequestID, Follows: done.Revision, TTL: store.TriggerIdempotencyTTL}
	// Retry the write here, because a retry of the job would run the effect again.
	for failures := 0; ; failures++ {
		if h.pause().Drop != drop { // an operator has deleted the job
			return nil
		}

		err := h.writeOutcome(context.WithoutCancel(ctx), append(entries, marker))
		if _, isConflict := errors.AsType[*store.Conflict](err); err == nil {
			return nil
		} else if isConflict { // or only another write in flight
			if done, err := store.Read(ctx, h.bucket, marker.Key); err == nil && !done.Absent() {
				return nil
			}
		}
		h.problems.attempted(r.Origin.Cause, "storing the outcome of "+a.Name(), err)
		if !ctxtime.Sleep(ctx, backoff.After(failures, pollInterval, 2*time.Second)) || !store.Awaited(ctx) {
			return wire.Errorf(wire.Unavailable, "its outcome could not be stored").Because(err)
		}
	}
}

// writeOutcome stores the entries that end a job, if they leave space for its op.
func (h *host) writeOutcome(ctx context.Context, entries []store.Entry) (err error) {
	room := &spaceClaim{space: h.space}
	defer func() { room.end(err == nil) }()

	if err := room.addOutcome(ctx, reserve.Outcome(0, len(entries[0].Value), false)); err != nil {
		return err
	}
	return h.write(ctx, entries...)
}

// call is an effect or a send to attempt.
type call struct {
	core.Awaited
	in      core.Input // describes its message
	expires time.Time  // zero for never
	isFinal bool       // see [custom.HeaderFinal]
}

// attempt returns the result of an effect, or the reply to a send.
func (h *host) attempt(ctx context.Context, c call) ([]byte, error) {
	a, in := c.Awaited, c.in
	if err := checkHops(in.Hops); err != nil {
		return nil, err
	}
	// The receiver may have forgotten an earlier attempt by now.
	if !c.expires.IsZero() && h.now().After(c.expires) {
		return nil, wire.Errorf(wire.DeadlineExceeded, "the outcome is unknown: the time for retries ended at %s, and an earlier attempt may have succeeded",
			c.expires.UTC().Format(time.RFC3339))
	}

	if a.Function == "" {
		effect := h.def.Effects[a.Op]
		if effect == nil {
			return nil, errOtherBuild("has no effect %s", a.Op)
		} else if err := effect.Check(a.Body); err != nil {
			return nil, errRejected(a.Op, err)
		}
		return h.runEffect(ctx, effect, in.ID, in.Key, a.Body)
	}
	if len(a.Keys) == 0 || isMalformed(&core.Message{Queue: a.Function, Op: a.Op, Keys: a.Keys}) {
		return nil, wire.Invalid("", "the body is not a send")
	}
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	if a.Function == h.def.Name {
		return h.requestOwn(ctx, a, in)
	}
	var reply jsontext.Value
	send := custom.Send{ID: in.ID, Keys: a.Keys, Body: a.Body, Hops: in.Hops, Expires: h.now().Add(store.TriggerWindow).Format(time.RFC3339)}
	err := h.askRegistry(ctx, custom.SendSubject(h.def.Name, a.Function, a.Op), traced{send, in.Trace, c.isFinal}, &reply)
	if err == nil && custom.DeeperThan(reply, custom.MaxDepth) {
		err = wire.Errorf(wire.Internal, "the send was applied, but its reply is nested more than %d deep", custom.MaxDepth)
	}
	return reply, err
}

// traced is a send with its headers.
type traced struct {
	custom.Send
	trace   string
	isFinal bool
}

// Headers is called by [runtime.Bus.Ask].
func (t traced) Headers() map[string]string {
	headers := map[string]string{wire.HeaderTraceparent: t.trace}
	if t.isFinal {
		headers[custom.HeaderFinal] = "true"
	}
	return headers
}

// requestOwn runs one of the function's own ops, which may be private, and returns its reply.
func (h *host) requestOwn(ctx context.Context, a core.Awaited, in core.Input) (reply []byte, err error) {
	op := h.def.Ops[a.Op]
	if op == nil {
		return nil, errOtherBuild("has no op %s", a.Op)
	} else if err := op.Check(a.Body); err != nil {
		return nil, errRejected(a.Op, err)
	}
	source := custom.Source(h.def.Name)
	origin := store.Origin{RequestID: wire.TriggerID(source, in.ID), By: wire.ByTrigger + source, Cause: in.ID, Trace: in.Trace, Hops: in.Hops, Lasting: true}
	origin.MemoKey = wire.TriggerIdempotencyKey(a.Op, a.Keys, origin.RequestID)
	type outcome struct {
		reply encodedReply
		err   error
	}
	replied := make(chan outcome, 1)
	h.serve(ctx, op, core.Request{Key: core.KeyOf(a.Keys[0]), Body: a.Body, Origin: origin}, func(reply any, err error) {
		replied <- outcome{reply.(encodedReply), err}
	})
	select {
	case o := <-replied:
		return o.reply, o.err
	case <-ctx.Done():
		return nil, wire.Errorf(wire.DeadlineExceeded, "%s has not replied in time", a.Op)
	}
}
