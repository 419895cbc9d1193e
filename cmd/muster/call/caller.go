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
	"muster/wire"
)

// repeatIt is the advice for what may be a change.
const repeatIt = "; a change may or may not be done: repeat it with the same --id"

// caller sends the requests of one command. It connects at the first, so that mistakes are told without a NATS. All its errors have their
// exit code.
type caller struct {
	timeout time.Duration
	id      string // of requests; "" for none
	advice  string // for when no answer comes
	connect func() error
	nc      *nats.Conn
	refused context.Context // ends when the server does not permit something
}

func newCaller(where connection.Flags, timeout time.Duration, id *string) (*caller, error) {
	if id != nil && *id == "" {
		return nil, usage("--id is empty; is a variable not set?")
	}
	if timeout <= 0 {
		return nil, usage("--timeout must be above 0")
	}
	refused, hear := connection.Refusable(context.Background())
	c := &caller{timeout: timeout, id: *cmp.Or(id, new(string)), refused: refused}
	c.connect = sync.OnceValue(func() (err error) {
		// Without a buffer nothing that was given up is sent when a lost connection comes back.
		if c.nc, err = where.DialToAsk(nats.Name("muster call"), nats.Timeout(2*time.Second), nats.ReconnectBufSize(-1), hear); err != nil {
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

// send sends a request. The answer is nil when none came; one that is an error comes with its exit code.
func (c *caller) send(ctx context.Context, subject string, body []byte) (answer []byte, err error) {
	if err := checkSubject(subject); err != nil {
		return nil, cli.Exit(cli.Refused, err)
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout+time.Second)
	defer cancel()
	if err := c.connect(); err != nil {
		return nil, err
	}
	ctx, refuse := context.WithCancelCause(ctx)
	defer refuse(nil)
	defer context.AfterFunc(c.refused, func() { refuse(context.Cause(c.refused)) })()
	msg := nats.NewMsg(subject)
	msg.Data = body
	msg.Header.Set(wire.HeaderTimeout, c.timeout.String())
	if c.id != "" {
		msg.Header.Set(wire.HeaderRequestID, c.id)
	}
	reply, err := c.nc.RequestMsgWithContext(ctx, msg)
	for errors.Is(err, nats.ErrReconnectBufExceeded) { // it was not sent, and another server may take it
		select {
		case <-ctx.Done():
			return nil, cli.Exit(cli.Unavailable, errors.New("the connection to NATS is lost; the request was not sent"))
		case <-time.After(50 * time.Millisecond):
			reply, err = c.nc.RequestMsgWithContext(ctx, msg)
		}
	}
	switch {
	case errors.Is(err, nats.ErrNoResponders):
		return nil, cli.Exit(cli.Unavailable, fmt.Errorf("nobody answers %s: is the function running, and is that one of its ops? See: nats micro ls", subject))
	case errors.Is(err, context.DeadlineExceeded):
		return nil, cli.Exit(cli.Unavailable, fmt.Errorf("no answer from %s within %s%s", subject, c.timeout+time.Second, c.advice))
	case errors.Is(err, nats.ErrMaxPayload):
		return nil, cli.Exit(cli.Refused, fmt.Errorf("the body is %d bytes, more than this server takes in a message", len(body)))
	case err != nil:
		return nil, connection.Failed(ctx, "request "+subject, err)
	}
	return append([]byte{}, reply.Data...), outcome(reply)
}

// ask is send for a reply that the command reads itself. An error that was answered is a [*wire.Error].
func (c *caller) ask(ctx context.Context, subject string, body, reply any) error {
	if body == nil {
		body = struct{}{}
	}
	data, err := encode(body)
	if err != nil {
		return cli.Exit(cli.Fault, fmt.Errorf("encode the request to %s: %w", subject, err))
	}
	answer, err := c.send(ctx, subject, data)
	if e := answered(answer); e != nil {
		return cli.Exit(codeOf(err), &wire.Error{Code: e.Code, Message: e.Message, Details: e.Details})
	}
	if err != nil {
		return err
	}
	if err := json.Unmarshal(answer, reply); err != nil {
		return cli.Exit(cli.Fault, fmt.Errorf("read the reply of %s: %w", subject, err))
	}
	return nil
}

// unsent is how a command ends that could not make its body. Programs read a refusal on out, as if the function had said so.
func (c *caller) unsent(ctx context.Context, out io.Writer, err error) error {
	if ctx.Err() != nil {
		return cli.Exit(cli.Interrupted, errors.New("interrupted; nothing was sent"))
	}
	if codeOf(err) == cli.Refused {
		refusal := wire.Invalid("", "%v", err)
		if e, ok := errors.AsType[*wire.Error](err); ok {
			refusal.Details = e.Details
		}
		if text, err := encode(refusal.Body(cmp.Or(c.id, nuid.Next()))); err == nil {
			printJSON(out, text)
		}
	}
	return err
}

// answered is the error that an answer is; nil when it is none.
func answered(answer []byte) *wire.ErrorBody {
	var e wire.ErrorBody
	if json.Unmarshal(answer, &e) != nil || e.Code == "" {
		return nil
	}
	return &e
}

// encode leaves configs as they were written.
func encode(v any) ([]byte, error) {
	return json.Marshal(v, json.Deterministic(true), jsontext.PreserveRawStrings(true))
}

// codeOf is the exit code that an error stands for.
func codeOf(err error) int {
	if e, ok := errors.AsType[*cli.Ended](err); ok {
		return e.Code
	}
	if err != nil {
		return cli.Fault
	}
	return cli.OK
}

func usage(format string, args ...any) error { return cli.Exit(cli.Usage, fmt.Errorf(format, args...)) }
