// Package call implements the commands that send requests to Muster's functions, which are NATS
// micro services with one endpoint per op (operation). Start with [Command], which sends a raw
// request. [Ops] generates a command with flags for every op, and [Apply] applies a directory of
// files that declare the desired state of managed hosts.
//
// `muster call` prints every reply on standard output, including error replies. Failures without a
// reply, such as a lost connection, go to standard error. The exit code tells conflicts, rejected
// requests, outages and other faults apart.
package call

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/internal/server/builtin"
	"muster/runtime/spec"
	"muster/wire"
)

// Command is the command `muster call`, which sends one request exactly as written.
type Command struct {
	connection.Flags
	Subject string        `arg:"" confidential:"put the body in single quotes, or read it from a file with -f" help:"Function, op and names, as in declare.set.h1.atlas. The \"muster.\" prefix is optional."`
	Body    string        `arg:"" optional:"" help:"Request body: a JSON object, in single quotes for the shell. The default is {}."`
	File    *string       `short:"f" placeholder:"FILE" help:"Read the body from a file, or from standard input with -."`
	Timeout time.Duration `default:"15s" help:"Deadline for the request and its retries, at most 60s."`
	ID      *string       `placeholder:"ID" help:"Idempotency key, sent as Muster-Request-Id. A repeat with the same id within 10 minutes is not applied again and gets the first reply. The default is a new id."`
	bgpKeys               // the --bgp-key flag (field BGPKey): secrets that a rack's TOML file refers to
}

// Help returns the long description for `muster call --help`.
func (Command) Help() string {
	return `Prints the reply, or the error reply, as JSON on standard output. Errors that occur before the request reaches a function go to standard error.

    muster call declare.set.h1.atlas '{"state":"up"}'

    muster call declare.view.h1

` + cli.Codes
}

// Run sends the request and prints the reply.
func (c Command) Run(ctx context.Context, std cli.Streams) (err error) {
	client, err := newCaller(c.Flags, c.Timeout, c.ID)
	if err != nil {
		return err
	}
	defer client.close()
	defer func() { err = client.adviseRetry(err) }()
	subject := wire.CallSubject(c.Subject)
	body, err := c.readBody(ctx, std, subject, client)
	if err != nil {
		return client.reportUnsent(ctx, std.Out, err)
	}
	response, err := client.send(ctx, subject, body)
	if response != nil {
		// If the body came from a TOML file that describes a rack of servers, an error reply is
		// printed with that file's field names in place of the JSON ones.
		printJSON(std.Out, translateRackError(c.File, body, response))
		// If the request was rejected (a 4xx status other than 409) and the file was empty, name
		// that as the cause.
		if exitCodeOf(err) == cli.Refused && c.File != nil && len(body) == 0 {
			return cli.Exit(cli.Refused, fmt.Errorf("%s is empty", *c.File))
		}
	}
	return err
}

// replyError returns nil for a successful reply. For an error reply it returns an error that has
// the matching exit code and no message, because the reply itself is printed. The HTTP-style status
// comes from the error header or, if that is missing, from the body. A reply from a stream that
// intercepted the request is an error too, and has a message.
func replyError(reply *nats.Msg) error {
	status, err := strconv.Atoi(reply.Header.Get(wire.HeaderErrorCode))
	if err != nil {
		var body struct {
			wire.ErrorBody
			// Only JetStream publish acknowledgements have these fields. An acknowledgement from
			// the triggers stream, which queues asynchronous requests, is expected. One from any
			// other stream means that the stream's subjects overlap Muster's.
			Stream       string `json:"stream"`
			PublishError struct {
				Code int `json:"code"`
			} `json:"error"`
		}
		if json.Unmarshal(reply.Data, &body) != nil {
			return nil
		}
		if body.Stream != "" && body.Stream != wire.StreamTriggers {
			return cli.Exit(cli.Fault, fmt.Errorf("stream %s captured the request and replied instead of the function; remove Muster's subjects from that stream", body.Stream))
		}
		if body.Code == "" && body.PublishError.Code == 0 {
			return nil
		}
		status = cmp.Or(body.PublishError.Code, body.Status)
	}
	return cli.Exit(exitCodeForStatus(status), nil)
}

// exitCodeForStatus maps the HTTP-style status of an error reply to an exit code.
func exitCodeForStatus(status int) int {
	switch {
	case status == 409:
		return cli.Conflict
	case status >= 400 && status < 500:
		return cli.Refused
	case status == 503 || status == 504:
		return cli.Unavailable
	}
	return cli.Fault
}

// readBody returns the request body, from the argument or from the file given with -f. If subject
// belongs to an op with its own file formats, such as TOML, the file is converted to JSON.
func (c Command) readBody(ctx context.Context, std cli.Streams, subject string, client *caller) ([]byte, error) {
	if c.File == nil && c.BGPKey.values == nil {
		return []byte(c.Body), nil
	}
	if c.File != nil && c.Body != "" {
		return nil, usageErrorf("pass either a body argument or -f, not both")
	}
	src := bodySource{file: c.File, keys: c.bgpKeys}
	if _, op, ids := findOp(subject); op != nil && op.TakesRaw() && c.BGPKey.values == nil {
		return readRaw(ctx, std, c.File)
	} else if op != nil {
		src.formats, src.ids = op.Command.Formats, ids
	}
	return src.read(ctx, std, client)
}

var allFunctions = sync.OnceValue(builtin.Values)

// findOp returns the function and op that subject addresses, and the names, such as that of a hive,
// that follow the op in the subject. op is nil if this release has no such op.
func findOp(subject string) (function string, op *spec.Op, ids []string) {
	for _, fn := range allFunctions() {
		for i, op := range fn.Ops {
			rest, ok := strings.CutPrefix(subject+".", wire.Subject(fn.Name, op.Name)+".")
			if ids := strings.FieldsFunc(rest, func(r rune) bool { return r == '.' }); ok && len(ids) == len(op.IDs) {
				return fn.Name, &fn.Ops[i], ids
			}
		}
	}
	return "", nil, nil
}

// checkSubject rejects a subject with an empty token or an invalid name, because such a request
// would never be delivered to a function.
func checkSubject(subject string) error {
	for i, token := range strings.Split(subject, ".") {
		if i > 0 && !wire.ValidName(token) {
			if strings.HasPrefix(subject, wire.Subject(wire.Secret, "")) {
				token = "[hidden]" // it may be NAME=VALUE
			}
			return fmt.Errorf("invalid name %q in the subject: it must match %s", token, wire.NamePattern)
		}
	}
	return nil
}
