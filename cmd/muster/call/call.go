// Package call implements the commands that send requests to Muster's functions. Start with
// [Command], which sends a raw request. [Ops] generates a command with flags for every op.
//
// `muster call` prints every reply on standard output, including error replies. Failures without a
// reply, such as a lost connection, go to standard error. The exit code tells conflicts, rejected
// requests, outages and other faults apart.
package call

import (
	"context"
	"fmt"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/wire"
)

// Command is the command `muster call`, which sends one request exactly as written.
type Command struct {
	connection.Flags
	Subject string        `arg:"" confidential:"put the body in single quotes, or read it from a file with -f" help:"Function, op and names, as in declare.set.h1.atlas. The \"muster.\" prefix is optional."`
	Body    string        `arg:"" optional:"" help:"Request body: a JSON object, in single quotes for the shell. The default is {}."`
	File    *string       `short:"f" placeholder:"FILE" help:"Read the body from a file, or from standard input with -."`
	Timeout time.Duration `default:"15s" help:"Deadline for the request and its retries."`
	ID      *string       `placeholder:"ID" help:"Idempotency key, sent as Muster-Request-Id. A repeat with the same id within 10 minutes is not applied again and gets the first reply. The default is a new id."`
	bgpKeys               // --bgp-key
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
	client, err := caller.New(c.Flags, c.Timeout, c.ID)
	if err != nil {
		return err
	}
	defer client.Close()
	defer func() { err = client.AdviseRetry(err) }()
	subject := wire.CallSubject(c.Subject)
	body, err := c.readBody(ctx, std, subject, client)
	if err != nil {
		return client.ReportUnsent(ctx, std.Out, err)
	}
	response, err := client.Send(ctx, subject, body)
	if response != nil {
		// If the body came from a rack's TOML file, an error reply is printed with that file's
		// field names in place of the JSON ones.
		cmdio.PrintJSON(std.Out, translateRackError(c.File, body, response))
		// If the request was rejected (a 4xx status other than 409) and the file was empty, name
		// that as the cause.
		if cmdio.ExitCodeOf(err) == cli.Refused && c.File != nil && len(body) == 0 {
			return cli.Exit(cli.Refused, fmt.Errorf("%s is empty", *c.File))
		}
	}
	return err
}

// readBody returns the request body, from the argument or from the file given with -f. If subject
// belongs to an op with its own file formats, such as TOML, the file is converted to JSON.
func (c Command) readBody(ctx context.Context, std cli.Streams, subject string, client *caller.Client) ([]byte, error) {
	if c.File == nil && c.BGPKey.Values == nil {
		return []byte(c.Body), nil
	}
	if c.File != nil && c.Body != "" {
		return nil, cmdio.UsageErrorf("pass either a body argument or -f, not both")
	}
	src := bodySource{file: c.File, keys: c.bgpKeys}
	if _, op, ids := caller.FindOp(subject); op != nil && op.TakesRaw() && c.BGPKey.Values == nil {
		return readRaw(ctx, std, c.File)
	} else if op != nil {
		src.formats, src.ids = op.Command.Formats, ids
	}
	return src.read(ctx, std, client)
}
