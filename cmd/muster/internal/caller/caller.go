// Package caller sends the requests of a command: with retries, one request id, and errors that carry
// the exit code. Start with [New].
package caller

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
	"muster/cmd/muster/internal/cmdio"
	"muster/internal/server/role"
	"muster/internal/server/users"
	"muster/runtime/spec"
	"muster/wire"
)

// Client sends the NATS requests of one command to Muster's functions. It connects on first use, so
// that mistakes in the arguments are printed even when no NATS server is reachable. Its errors
// carry the process's exit code; see [cli.Exit].
type Client struct {
	flags   connection.Flags
	timeout time.Duration
	name    string // of the connection
	// requestID is the request id of all changes of the command. An id is scoped to its subject,
	// and no command changes one subject twice.
	requestID string
	idGiven   bool        // requestID is from --id, so an earlier run may have used it
	ownsID    bool        // this client has made requestID up, so it knows of every attempt with it
	uncertain atomic.Bool // a change has failed in a way that leaves its outcome unknown

	Connect func() error    // connects on the first call; later calls return the same result
	nc      *nats.Conn      // nil until Connect succeeds
	Denied  context.Context // cancelled when the NATS server reports a permissions violation

	// The op that the command is for, if any. FindOp does not know those of custom functions.
	Function string
	Op       *spec.Op

	// NoResend makes a request wait for its reply without sending copies. An outage is still retried.
	NoResend bool
}

// New validates the values of --timeout and --id, and returns a client that has not connected
// yet. id is nil if the flag was not given.
func New(connFlags connection.Flags, timeout time.Duration, id *string) (*Client, error) {
	if id != nil && *id == "" {
		return nil, cmdio.UsageErrorf("--id is empty; check for an unset shell variable")
	}
	if timeout <= 0 {
		return nil, cmdio.UsageErrorf("--timeout must be greater than 0")
	}
	c := (&Client{flags: connFlags, timeout: timeout, requestID: *cmp.Or(id, new(nuid.Next()))}).Fork()
	c.idGiven = id != nil
	c.ownsID = id == nil
	return c, nil
}

// Fork returns a client with its own connection. A client sends nothing more once NATS has denied one
// of its requests, so a request that the user may lack permission for needs a fork.
func (c *Client) Fork() *Client {
	denied, cancelOnDenial := connection.Refusable(context.Background())
	c = &Client{flags: c.flags, timeout: c.timeout, requestID: c.requestID, Denied: denied, name: users.CallConnection}
	c.Connect = sync.OnceValue(func() (err error) {
		// Disable the reconnect buffer, so that a request that has timed out is not sent after a
		// reconnect.
		if c.nc, err = c.flags.DialToAsk(nats.Name(c.name), nats.Timeout(2*time.Second), nats.ReconnectBufSize(-1), cancelOnDenial); err != nil {
			return connection.DialFailed(err)
		}
		return nil
	})
	return c
}

// ConnectAsAdmin connects to the functions' own account, which has their private ops, and fails for a user
// who is known not to be an admin. It must be the client's first use. command names the connection.
func (c *Client) ConnectAsAdmin(command string) error {
	if c.name = command; c.Connect() != nil {
		return c.Connect()
	} else if r, err := role.ParseInbox(c.nc.Opts.InboxPrefix); err == nil && r.Kind != role.Admin {
		return cli.Exit(cli.Refused, fmt.Errorf("%s needs the role admin, and this user is %s; %s", command, r, cmdio.NothingChanged))
	}
	return nil
}

// Close closes the connection, if there is one.
func (c *Client) Close() {
	if c.nc != nil {
		c.nc.Close()
	}
}

// Request encodes body as JSON unless it is a [wire.Raw], sends it, and decodes the response into reply. If the function
// replies with an error, the returned error wraps a [*wire.Error].
func (c *Client) Request(ctx context.Context, subject string, body, reply any) error {
	if body == nil {
		body = struct{}{}
	}
	data, isRaw := body.(wire.Raw)
	if !isRaw {
		var err error
		if data, err = Encode(body); err != nil {
			return cli.Exit(cli.Fault, fmt.Errorf("encode the request to %s: %w", subject, err))
		}
	}
	response, err := c.Send(ctx, subject, data)
	if e := ParseErrorReply(response); e != nil {
		return cli.Exit(cmdio.ExitCodeOf(err), &wire.Error{Code: e.Code, Message: e.Message, Details: e.Details})
	}
	if err != nil {
		return err
	}
	if err := json.Unmarshal(response, reply); err != nil {
		return cli.Exit(cli.Fault, fmt.Errorf("decode the reply from %s: %w", subject, err))
	}
	return nil
}

// ReportUnsent returns the command's error for err, a failure to build the request body: err
// itself, or "interrupted" if ctx is done. If err has the exit code cli.Refused, the body was
// invalid, and ReportUnsent also prints an InvalidRequest reply on out. Scripts thus see the same
// JSON as for a rejection by the function.
func (c *Client) ReportUnsent(ctx context.Context, out io.Writer, err error) error {
	if ctx.Err() != nil {
		return cli.Exit(cli.Interrupted, errors.New("interrupted; nothing was sent"))
	}
	if cmdio.ExitCodeOf(err) == cli.Refused {
		rejection := wire.Invalid("", "%v", err)
		if e, ok := errors.AsType[*wire.Error](err); ok {
			rejection.Details = e.Details
		}
		if text, err := Encode(rejection.With("outcome", wire.NotApplied).Body(c.requestID)); err == nil {
			cmdio.PrintJSON(out, text)
		}
	}
	return err
}

// Encode marshals v with sorted map keys. Raw JSON values, such as the configs that users write,
// keep their string escapes.
func Encode(v any) ([]byte, error) {
	return json.Marshal(v, json.Deterministic(true), jsontext.PreserveRawStrings(true))
}
