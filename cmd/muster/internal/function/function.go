// Package function implements `muster function`, which deploys, inspects and manages custom functions.
// Its commands ask the registry, so they work while the function is down. Start with [Command].
package function

import (
	"context"
	"fmt"
	"io"
	"reflect"
	"time"

	"github.com/go-json-experiment/json"

	"muster/cmd/muster/call/reply"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/screen"
	"muster/internal/custom"
)

// Command holds the subcommands of `muster function`.
type Command struct {
	Deploy   deploy   `cmd:"" help:"Build a function, and have the nodes run it."`
	Rollback rollback `cmd:"" help:"Go back to an earlier version of a deployed function."`
	Logs     logs     `cmd:"" help:"Show what a deployed function has printed."`
	Grant    grant    `cmd:"" help:"Approve a deployed function's sends, events, subjects, origins and secrets."`
	Test     test     `cmd:"" help:"Run the tests of a function in JavaScript or TypeScript."`
	Run      run      `cmd:"" help:"Serve a function whose handlers are in any program on this machine."`
	List     list     `cmd:"" help:"List the functions with their state, replicas and storage."`
	Status   status   `cmd:"" help:"Show one function's health, queues, failures and schedules."`
	History  history  `cmd:"" help:"List the changes to a function's records, newest first."`
	Timers   timers   `cmd:"" help:"List waiting timers and schedules' ticks, soonest first."`
	Pause    pause    `cmd:"" help:"Stop a function's queued work, and optionally delete it."`
	Resume   resume   `cmd:"" help:"Continue a paused function's queued work."`
	Quota    quota    `cmd:"" help:"Set how much a function may store."`
	Remove   remove   `cmd:"" help:"Retire a deployed or stopped function, and optionally delete its data."`
}

// Help is printed by muster function --help.
func (Command) Help() string {
	return `To write a function, run muster new function NAME. To call one of its ops, run muster NAME --help.`
}

// Flags holds the flags that all subcommands have.
type Flags struct {
	Output     cmdio.OutputFormat `short:"o" placeholder:"table|json" help:"Output format. The default is a table on a terminal and JSON in a pipe."`
	Timeout    time.Duration      `default:"15s" help:"Deadline for each request and its retries."`
	Connection connection.Flags   `embed:"" group:"Connection:"`
}

// Named holds the arguments of the subcommands that act on one function.
type Named struct {
	Function string `arg:"" help:"Name of the function."`
	Flags
}

// open checks the function's name, and returns a client that the caller must close.
func (n Named) open(id *string) (*caller.Client, error) {
	if err := custom.CheckName(n.Function); err != nil {
		return nil, cli.Exit(cli.Refused, fmt.Errorf("no custom function can have this name: %w", err))
	}
	return caller.New(n.Connection, n.Timeout, id)
}

// ask sends a request to one of the registry's ops for the function, and prints the reply: as JSON, or
// as the text that table returns. It prints an error reply as the commands of all ops do.
func ask[Reply any](ctx context.Context, std cli.Streams, n Named, client *caller.Client, op string, body any, table func(Reply, reply.View, []byte) string) (decoded Reply, err error) {
	data, err := caller.Encode(body)
	if err != nil {
		return decoded, cli.Exit(cli.Refused, fmt.Errorf("encode the request: %w", err))
	}
	response, err := client.Send(ctx, n.subject(op), data)
	return show(std, n, op, response, err, table)
}

// show is the part of [ask] that follows [caller.Client.Send].
func show[Reply any](std cli.Streams, n Named, op string, response []byte, err error, table func(Reply, reply.View, []byte) string) (decoded Reply, _ error) {
	if err == nil {
		if err := json.Unmarshal(response, &decoded); err != nil {
			return decoded, fmt.Errorf("decode the reply of registry.%s: %w", op, err)
		}
	}
	switch {
	case response == nil:
	case !n.Output.UseTable(std.Out):
		cmdio.PrintJSON(std.Out, response)
	case err != nil:
		fmt.Fprint(std.Err, "muster: ", viewOf[Reply](n.Flags, std.Err).Error(response))
	default:
		fmt.Fprint(std.Out, table(decoded, viewOf[Reply](n.Flags, std.Out), response))
	}
	return decoded, err
}

func printJSON[T any](std cli.Streams, value T) error {
	text, err := caller.Encode(value)
	if err != nil {
		return fmt.Errorf("encode the result: %w", err)
	}
	cmdio.PrintJSON(std.Out, text)
	return nil
}

// printResult prints what a command has put together from several replies.
func printResult[T any](std cli.Streams, f Flags, result T) error {
	if !f.Output.UseTable(std.Out) {
		return printJSON(std, result)
	}

	text, err := caller.Encode(result)
	if err != nil {
		return fmt.Errorf("encode the result: %w", err)
	}
	fmt.Fprint(std.Out, viewOf[T](f, std.Out).Reply(text))
	return nil
}

func viewOf[Reply any](f Flags, out io.Writer) reply.View {
	return reply.View{Screen: screen.Of(out), Now: time.Now(), Named: f.Connection.Named(), Type: reflect.TypeFor[Reply]()}
}
