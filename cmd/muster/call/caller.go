package call

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/internal/ctxtime"
	"muster/internal/resend"
	"muster/runtime/spec"
	"muster/wire"
)

// retryHint is the timeoutHint of a request that may change state.
const retryHint = "; the change may or may not have been applied: retry with the same --id"

// caller sends the NATS requests of one command to Muster's functions (its NATS micro services),
// each of which has a set of ops (operations). It connects on first use, so that mistakes in the
// arguments are printed even when no NATS server is reachable. Its errors carry the process's exit
// code; see [cli.Exit]. cli.Refused is the code for a rejected request, and cli.Fault for an
// unexpected error.
type caller struct {
	timeout     time.Duration
	requestID   string          // idempotency key from --id, or ""
	timeoutHint string          // appended to the error when a request times out
	connect     func() error    // connects on the first call; later calls return the same result
	nc          *nats.Conn      // nil until connect succeeds
	denied      context.Context // cancelled when the NATS server reports a permissions violation

	// The op that the command is for, if any. findOp does not know those of custom functions.
	function string
	op       *spec.Op
}

// newCaller validates the values of --timeout and --id, and returns a caller that has not connected
// yet. id is nil if the flag was not given.
func newCaller(connFlags connection.Flags, timeout time.Duration, id *string) (*caller, error) {
	if id != nil && *id == "" {
		return nil, usageErrorf("--id is empty; check for an unset shell variable")
	}
	if timeout <= 0 {
		return nil, usageErrorf("--timeout must be greater than 0")
	}
	denied, cancelOnDenial := connection.Refusable(context.Background())
	c := &caller{timeout: timeout, requestID: *cmp.Or(id, new(string)), denied: denied}
	c.connect = sync.OnceValue(func() (err error) {
		// DialToAsk connects for request-reply only, without JetStream. Disable the reconnect
		// buffer, so that a request that has timed out is not sent after a reconnect.
		if c.nc, err = connFlags.DialToAsk(nats.Name("muster call"), nats.Timeout(2*time.Second), nats.ReconnectBufSize(-1), cancelOnDenial); err != nil {
			return connection.DialFailed(err)
		}
		return nil
	})
	return c, nil
}

func (c *caller) close() {
	if c.nc != nil {
		c.nc.Close()
	}
}

// send sends a request and returns the body of the reply, or nil if no reply arrived. For an error
// reply it returns both the body and an error with the exit code. While there is no reply, it resends a
// read, or a change that has a request id.
func (c *caller) send(ctx context.Context, subject string, body []byte) (response []byte, err error) {
	if err := checkSubject(subject); err != nil {
		return nil, cli.Exit(cli.Refused, err)
	}
	// The function gets c.timeout as its time limit. Wait one second longer, so that the function's
	// own timeout error can arrive.
	ctx, cancel := context.WithTimeout(ctx, c.timeout+time.Second)
	defer cancel()
	if err := c.connect(); err != nil {
		return nil, err
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	defer context.AfterFunc(c.denied, func() { abort(context.Cause(c.denied)) })()
	msg := nats.NewMsg(subject)
	msg.Data = body
	msg.Header.Set(wire.HeaderTimeout, c.timeout.String())
	if c.requestID != "" {
		msg.Header.Set(wire.HeaderRequestID, c.requestID)
	}
	function, op, _ := findOp(subject)
	if op == nil {
		function, op = c.function, c.op
	}
	if op != nil && (!op.Changes || c.requestID != "") {
		ctx = resend.Allow(ctx, function+"."+op.Name)
	}
	reply, err := resend.Request(ctx, c.nc, msg)
	for errors.Is(err, nats.ErrReconnectBufExceeded) { // disconnected, so nothing was sent; retry until reconnected
		if !ctxtime.Sleep(ctx, 50*time.Millisecond) {
			return nil, cli.Exit(cli.Unavailable, errors.New("the connection to NATS was lost; the request was not sent"))
		}
		reply, err = resend.Request(ctx, c.nc, msg)
	}
	switch {
	case errors.Is(err, nats.ErrNoResponders):
		return nil, cli.Exit(cli.Unavailable, fmt.Errorf("no responders for %s: check that the function is running and has this op. See: nats micro ls", subject))
	case errors.Is(err, context.DeadlineExceeded):
		return nil, cli.Exit(cli.Unavailable, fmt.Errorf("no reply from %s within %s%s", subject, c.timeout+time.Second, c.timeoutHint))
	case errors.Is(err, nats.ErrMaxPayload):
		return nil, cli.Exit(cli.Refused, fmt.Errorf("the body is %d bytes, which exceeds the NATS server's max_payload", len(body)))
	case err != nil:
		return nil, connection.Failed(ctx, "request "+subject, err)
	}
	return append([]byte{}, reply.Data...), replyError(reply)
}

// request encodes body as JSON unless it is a [wire.Raw], sends it, and decodes the response into reply. If the function
// replies with an error, the returned error wraps a [*wire.Error].
func (c *caller) request(ctx context.Context, subject string, body, reply any) error {
	if body == nil {
		body = struct{}{}
	}
	data, isRaw := body.(wire.Raw)
	if !isRaw {
		var err error
		if data, err = encode(body); err != nil {
			return cli.Exit(cli.Fault, fmt.Errorf("encode the request to %s: %w", subject, err))
		}
	}
	response, err := c.send(ctx, subject, data)
	if e := parseErrorReply(response); e != nil {
		return cli.Exit(exitCodeOf(err), &wire.Error{Code: e.Code, Message: e.Message, Details: e.Details})
	}
	if err != nil {
		return err
	}
	if err := json.Unmarshal(response, reply); err != nil {
		return cli.Exit(cli.Fault, fmt.Errorf("decode the reply from %s: %w", subject, err))
	}
	return nil
}

// reportUnsent returns the command's error for err, a failure to build the request body: err
// itself, or "interrupted" if ctx is done. If err has the exit code cli.Refused, the body was
// invalid, and reportUnsent also prints an InvalidRequest reply on out. Scripts thus see the same
// JSON as for a rejection by the function.
func (c *caller) reportUnsent(ctx context.Context, out io.Writer, err error) error {
	if ctx.Err() != nil {
		return cli.Exit(cli.Interrupted, errors.New("interrupted; nothing was sent"))
	}
	if exitCodeOf(err) == cli.Refused {
		rejection := wire.Invalid("", "%v", err)
		if e, ok := errors.AsType[*wire.Error](err); ok {
			rejection.Details = e.Details
		}
		if text, err := encode(rejection.Body(cmp.Or(c.requestID, nuid.Next()))); err == nil {
			printJSON(out, text)
		}
	}
	return err
}

// parseErrorReply decodes an error reply. It returns nil if response is not one.
func parseErrorReply(response []byte) *wire.ErrorBody {
	var e wire.ErrorBody
	if json.Unmarshal(response, &e) != nil || e.Code == "" {
		return nil
	}
	return &e
}

// encode marshals v with sorted map keys. Raw JSON values, such as the configs that users write,
// keep their string escapes.
func encode(v any) ([]byte, error) {
	return json.Marshal(v, json.Deterministic(true), jsontext.PreserveRawStrings(true))
}

// exitCodeOf returns the exit code for err, which may be nil.
func exitCodeOf(err error) int {
	if e, ok := errors.AsType[*cli.Ended](err); ok {
		return e.Code
	}
	if err != nil {
		return cli.Fault
	}
	return cli.OK
}

// usageErrorf returns an error with the exit code for an invalid command line.
func usageErrorf(format string, args ...any) error {
	return cli.Exit(cli.Usage, fmt.Errorf(format, args...))
}
