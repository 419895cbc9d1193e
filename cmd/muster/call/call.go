// Package call asks functions for something. Start with [Command], which does it as a program would; [Ops] are the commands for people, one
// for each op, and [Apply] asks for what a folder says.
//
// What a function answers is printed, and what never reached one is told apart from it: by the stream, and by the exit code.
package call

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/functions"
	"muster/wire"
)

// Command is the command `muster call`.
type Command struct {
	connection.Flags
	Subject string        `arg:"" help:"Function, op and names, as in declare.set.h1.atlas; the leading \"muster.\" may be left out."`
	Body    string        `arg:"" optional:"" help:"JSON object, in single quotes for the shell; none is the same as {}."`
	File    *string       `short:"f" placeholder:"FILE" help:"Read the body from a file, - for standard input."`
	Timeout time.Duration `default:"4s" help:"How long the function may take, at most 60s."`
	ID      *string       `placeholder:"ID" help:"Id of this request, sent as Muster-Request-Id. Repeated within 10 minutes with the same id, the call is done once and gives the first outcome again."`
	bgpKeys
}

// Help is printed by muster call --help.
func (Command) Help() string {
	return `The reply, or the error in its place, is printed on standard output as JSON; what never reached a function is told on standard error.

    muster call declare.set.h1.atlas '{"state":"up"}'

    muster call declare.view.h1

` + cli.Codes
}

func (c Command) Run(ctx context.Context, std cli.Streams) error {
	to, err := newCaller(c.Flags, c.Timeout, c.ID)
	if err != nil {
		return err
	}
	defer to.close()
	to.advice = repeatIt
	subject := wire.CallSubject(c.Subject)
	body, err := c.body(ctx, std, subject, to)
	if err != nil {
		return to.unsent(ctx, std.Out, err)
	}
	answer, err := to.send(ctx, subject, body)
	if answer != nil {
		printJSON(std.Out, inFileTerms(c.File, body, answer))
		if codeOf(err) == cli.Refused && c.File != nil && len(body) == 0 {
			return cli.Exit(cli.Refused, fmt.Errorf("%s is empty", *c.File))
		}
	}
	return err
}

// outcome is the exit code of a reply.
func outcome(reply *nats.Msg) error {
	status, err := strconv.Atoi(reply.Header.Get(wire.HeaderErrorCode))
	if err != nil {
		var body struct {
			wire.ErrorBody
			// An acknowledgement of JetStream has these, and no reply of a function. One that refuses names the stream, too.
			Stream  string `json:"stream"`
			Refused struct {
				Code int `json:"code"`
			} `json:"error"`
		}
		if json.Unmarshal(reply.Data, &body) != nil {
			return nil
		}
		if body.Stream != "" && body.Stream != wire.StreamTriggers {
			return cli.Exit(cli.Fault, fmt.Errorf("stream %s captures such requests and answered in the function's place; remove that from its subjects", body.Stream))
		}
		if body.Code == "" && body.Refused.Code == 0 {
			return nil
		}
		status = cmp.Or(body.Refused.Code, body.Status)
	}
	return cli.Exit(exitCode(status), nil)
}

// exitCode is that of an error's status.
func exitCode(status int) int {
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

// body is what is to be sent.
func (c Command) body(ctx context.Context, std cli.Streams, subject string, to *caller) ([]byte, error) {
	if c.File == nil && c.BGPKey.values == nil {
		return []byte(c.Body), nil
	}
	if c.File != nil && c.Body != "" {
		return nil, cli.Exit(cli.Usage, errors.New("give the body or -f, not both"))
	}
	from := source{file: c.File, keys: c.bgpKeys}
	for _, fn := range functions.Values() {
		for _, op := range fn.Ops {
			rest, ok := strings.CutPrefix(subject+".", wire.Subject(fn.Name, op.Name)+".")
			if ids := strings.FieldsFunc(rest, func(r rune) bool { return r == '.' }); ok && len(ids) == len(op.IDs) {
				from.formats, from.ids = op.Command.Formats, ids
			}
		}
	}
	return from.read(ctx, std, to)
}

// checkSubject refuses what cannot travel: an empty token or a name that is none is never delivered.
func checkSubject(subject string) error {
	for i, token := range strings.Split(subject, ".") {
		if i > 0 && !wire.ValidName(token) {
			return fmt.Errorf("%q in the subject is not a name: it must match %s", token, wire.NamePattern)
		}
	}
	return nil
}
