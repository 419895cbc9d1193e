package caller

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/cmdio"
	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/resend"
	"muster/runtime/backoff"
	"muster/wire"
)

// This file delivers one request despite a frozen replica or a short outage. Every change carries the
// command's request id, so that repeating it is safe.

// The pauses before a request is retried after an error reply.
const (
	retryInitial = 100 * time.Millisecond
	retryMax     = time.Second
)

// Send sends a request and returns the body of the reply, or nil if no reply arrived. For an error
// reply it returns both the body and an error with the exit code.
func (c *Client) Send(ctx context.Context, subject string, body []byte) (response []byte, err error) {
	if err := checkSubject(subject); err != nil {
		return nil, cli.Exit(cli.Refused, err)
	}
	if err := c.Connect(); err != nil {
		return nil, err
	}
	// The function gets c.timeout as its time limit. Wait one second longer, so that the function's
	// own timeout error can arrive.
	ctx, cancel := context.WithTimeout(ctx, c.timeout+time.Second)
	defer cancel()
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	defer context.AfterFunc(c.Denied, func() { abort(context.Cause(c.Denied)) })()
	ctx, id, repeatable := c.allowResend(ctx, subject)

	var sent attempts
	reply, err := c.exchange(ctx, &sent, subject, id, body, repeatable)
	if err == nil && id != "" && c.ownsID && sent.wereAllRefused() {
		reply.Data = asNotApplied(reply.Data)
		return reply.Data, replyError(reply)
	}

	switch {
	case errors.Is(err, nats.ErrReconnectBufExceeded):
		return nil, cli.Exit(cli.Unavailable, errors.New("the connection to NATS was lost; the request was not sent"))
	case errors.Is(err, nats.ErrNoResponders):
		return nil, cli.Exit(cli.Unavailable, NoRespondersError(subject))
	case errors.Is(err, nats.ErrMaxPayload):
		return nil, cli.Exit(cli.Refused, fmt.Errorf("the body is %d bytes, which exceeds the NATS server's max_payload", len(body)))
	case errors.Is(err, context.DeadlineExceeded):
		err = cli.Exit(cli.Unavailable, fmt.Errorf("no reply from %s within %s", subject, c.timeout+time.Second))
	case err != nil:
		err = connection.Failed(ctx, "request "+subject, err)
	default:
		response, err = append([]byte{}, reply.Data...), replyError(reply)
	}
	if code := cmdio.ExitCodeOf(err); id != "" && (code == cli.Unavailable || code == cli.Interrupted) {
		c.uncertain.Store(true)
	}
	return response, err
}

// NoRespondersError is the subject of a request that nothing has subscribed to.
type NoRespondersError string

func (e NoRespondersError) Error() string {
	return fmt.Sprintf("no responders for %s: check that the function is running and has this op. See: nats micro ls", string(e))
}

// allowResend marks ctx for [resend.Request] if a request to subject is safe to repeat, and returns the
// id that the request must carry, if any. Triggers and sleds ignore ids, so their requests are sent once.
func (c *Client) allowResend(ctx context.Context, subject string) (_ context.Context, id string, repeatable bool) {
	function, op, _ := FindOp(subject)
	if op == nil {
		function, op = c.Function, c.Op
	}
	if op == nil { // `muster call` does not know which ops of a custom function are changes
		function, _, _ = strings.Cut(strings.TrimPrefix(subject, "muster."), ".")
		if custom.CheckName(function) == nil {
			return resend.Allow(ctx, subject), c.requestID, true
		}
	}
	if c.idGiven || op != nil && op.Changes {
		id = c.requestID
	}
	switch {
	case op == nil:
		return ctx, id, false
	case c.NoResend:
		return ctx, id, true
	case op.Command.Timeout > 0: // it scans the fleet, or waits for a hive
		return resend.AllowSlow(ctx, min(op.Command.Timeout, c.timeout)/16), id, true
	}
	return resend.Allow(ctx, function+"."+op.Name), id, true
}

// exchange returns the reply to a request. Until c.timeout ends, it waits for a lost connection and
// retries a repeatable request that was answered with an outage.
func (c *Client) exchange(ctx context.Context, sent *attempts, subject, id string, body []byte, repeatable bool) (*nats.Msg, error) {
	var outage *nats.Msg // the best such reply, which explains more than a retry without a reply
	deadline := time.Now().Add(c.timeout)
	for attempt, left := 0, c.timeout; ; attempt++ {
		msg := nats.NewMsg(subject)
		msg.Data = body
		msg.Header.Set(wire.HeaderTimeout, left.String())
		if id != "" {
			msg.Header.Set(wire.HeaderRequestID, id)
		}
		reply, err := sent.request(ctx, c.nc, msg)
		switch {
		case err == nil && repeatable && isOutage(reply):
			outage = betterReply(outage, reply)
		case errors.Is(err, nats.ErrReconnectBufExceeded): // disconnected, so nothing was sent
		case outage != nil && errors.Is(err, nats.ErrNoResponders): // the replica is restarting
		case outage != nil && errors.Is(err, context.DeadlineExceeded):
			return outage, nil
		default:
			return reply, err
		}
		pause := backoff.After(attempt, retryInitial, retryMax)
		if left = time.Until(deadline) - pause; left >= retryInitial && ctxtime.Sleep(ctx, pause) {
			continue
		}
		if errors.Is(ctx.Err(), context.Canceled) {
			return nil, ctx.Err()
		} else if outage != nil {
			return outage, nil
		}
		return nil, err
	}
}

// betterReply chooses between two error replies to one request, of which earlier may be nil. An unknown
// outcome stays unknown, whatever happens to another attempt. Otherwise a cause explains more than a timeout.
func betterReply(earlier, later *nats.Msg) *nats.Msg {
	if earlier == nil {
		return later
	}
	a, b := ParseErrorReply(earlier.Data), ParseErrorReply(later.Data)
	keep := b.Code == wire.DeadlineExceeded
	if unknown := a.Details["outcome"] == wire.Unknown; unknown != (b.Details["outcome"] == wire.Unknown) {
		keep = unknown
	}
	if keep {
		return earlier
	}
	return later
}

// isOutage reports whether reply is an error that may end within seconds, without an operator.
func isOutage(reply *nats.Msg) bool {
	if reply.Header.Get(wire.HeaderErrorCode) == "" {
		return false
	}
	e := ParseErrorReply(reply.Data)
	if e == nil || e.Details["reason"] == wire.PermissionDenied || e.Details["reason"] == wire.ServerTooOld {
		return false
	}
	if e.Details["needed_level"] != nil { // only an upgrade or the end of a hold raises a level that is known
		return fmt.Sprint(e.Details["level"]) == "0"
	}
	if e.Code == wire.DeadlineExceeded { // a function gives up on an unconfirmed write long before the command's timeout
		return e.Details["outcome"] != wire.Recorded
	}
	return e.Code == wire.Unavailable || e.Code == wire.Busy || e.Code == wire.Contended
}

// AdviseRetry is [Client.NoteUncertain] for a command that has the flag --id.
func (c *Client) AdviseRetry(err error) error {
	return c.NoteUncertain(err, "the change may or may not have been applied; to retry it safely, repeat the command with --id %s")
}

// NoteUncertain adds a line to err, the error of a command, if the outcome of a change is unknown. format
// has a verb for the request id.
func (c *Client) NoteUncertain(err error, format string) error {
	if err == nil || !c.uncertain.Load() {
		return err
	}
	note := fmt.Errorf(format, c.requestID)
	if e, ok := errors.AsType[*cli.Ended](err); ok && e.Err == nil { // the error reply has been printed
		return cli.Exit(e.Code, note)
	}
	return cli.Exit(cmdio.ExitCodeOf(err), errors.Join(err, note))
}
