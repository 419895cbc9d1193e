package call

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/runtime/spec"
	"muster/wire"
)

// caller sends the NATS requests of one command to Muster's functions (its NATS micro services),
// each of which has a set of ops (operations). It connects on first use, so that mistakes in the
// arguments are printed even when no NATS server is reachable. Its errors carry the process's exit
// code; see [cli.Exit]. cli.Refused is the code for a rejected request, and cli.Fault for an
// unexpected error.
type caller struct {
	flags   connection.Flags
	timeout time.Duration
	// requestID is the idempotency key of all changes of the command. An id is scoped to its subject,
	// and no command changes one subject twice.
	requestID string
	idGiven   bool        // requestID is from --id, so an earlier run may have used it
	uncertain atomic.Bool // a change has failed in a way that leaves its outcome unknown

	connect func() error    // connects on the first call; later calls return the same result
	nc      *nats.Conn      // nil until connect succeeds
	denied  context.Context // cancelled when the NATS server reports a permissions violation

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
	c := (&caller{flags: connFlags, timeout: timeout, requestID: *cmp.Or(id, new(nuid.Next()))}).fork()
	c.idGiven = id != nil
	return c, nil
}

// fork returns a caller with its own connection. A caller sends nothing more once NATS has denied one
// of its requests, so a request that the user may lack permission for needs a fork.
func (c *caller) fork() *caller {
	denied, cancelOnDenial := connection.Refusable(context.Background())
	c = &caller{flags: c.flags, timeout: c.timeout, requestID: c.requestID, denied: denied}
	c.connect = sync.OnceValue(func() (err error) {
		// DialToAsk connects for request-reply only, without JetStream. Disable the reconnect
		// buffer, so that a request that has timed out is not sent after a reconnect.
		if c.nc, err = c.flags.DialToAsk(nats.Name("muster call"), nats.Timeout(2*time.Second), nats.ReconnectBufSize(-1), cancelOnDenial); err != nil {
			return connection.DialFailed(err)
		}
		return nil
	})
	return c
}

func (c *caller) close() {
	if c.nc != nil {
		c.nc.Close()
	}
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
		if text, err := encode(rejection.With("outcome", wire.NotApplied).Body(c.requestID)); err == nil {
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
