package call

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/progress"
	"muster/cmd/muster/internal/ship"
	"muster/cmd/muster/screen"
	"muster/internal/ctxtime"
	"muster/wire"
)

// This file holds the commands `muster logs` and `muster file upload`.

// Logs is the command `muster logs`. It prints the output of an agent.
type Logs struct {
	Hive             string `arg:"" help:"Name of the hive."`
	Agent            string `arg:"" help:"Name of the agent, which for an app is the app's name."`
	Tail             int    `short:"n" default:"100" placeholder:"N" help:"Number of lines to show (default ${default})."`
	Follow           bool   `short:"f" xor:"mode" help:"Keep showing new output, until interrupted."`
	Failed           bool   `xor:"mode" help:"Show the output of the last run that exited or failed its health check, even after a rollback."`
	connection.Flags `group:"Connection:"`
}

const (
	defaultTimeout = 4 * time.Second
	followInterval = 250 * time.Millisecond
)

// Run prints the log. With --follow it outlasts outages, and continues where it stopped.
func (c Logs) Run(ctx context.Context, std cli.Streams) error {
	if c.Tail < 0 {
		return cmdio.UsageErrorf("--tail must not be negative")
	}
	if err := cmp.Or(checkName(hiveID, c.Hive), checkName("agent", c.Agent)); err != nil {
		return err
	}
	client, err := caller.New(c.Flags, defaultTimeout, nil)
	if err != nil {
		return err
	}
	defer client.Close()
	joiner := logJoiner{fetch: func(q wire.LogQuery) (logs wire.Logs, err error) {
		err = client.Request(ctx, wire.Subject(wire.Declare, "logs", c.Hive, c.Agent), q, &logs)
		return logs, err
	}}
	for query, failing := (wire.LogQuery{Tail: &c.Tail, Failed: c.Failed}), false; ; {
		logs, err := joiner.next(query, c.Follow)
		switch {
		case err == nil:
			c.print(std, logs)
			query = wire.LogQuery{After: logs.Next}
		case query.After == "" || ctx.Err() == nil && cmdio.ExitCodeOf(err) != cli.Unavailable:
			return cli.Exit(cmdio.ExitCodeOf(err), ship.Plain(err))
		case !failing && ctx.Err() == nil:
			fmt.Fprintf(std.Err, "muster: %v; retrying\n", ship.Plain(err))
		}
		if failing = err != nil; !c.Follow || !ctxtime.Sleep(ctx, followInterval) {
			return nil
		}
	}
}

func (c Logs) print(std cli.Streams, logs wire.Logs) {
	if logs.Skipped {
		fmt.Fprintf(std.Err, "muster: some output is left out here; a reply holds at most %d KiB\n", wire.LogBytesMax>>10)
	}
	if c.Failed && logs.Text == "" {
		fmt.Fprintln(std.Err, "muster: no run with output has failed since the hive started")
	}
	if cli.Terminal(std.Out) != nil {
		logs.Text = screen.SafeLines(logs.Text)
	}
	fmt.Fprint(std.Out, logs.Text)
}

// uploadCommand is the command `muster file upload`.
type uploadCommand struct {
	Path             string        `arg:"" help:"The local file or directory."`
	Timeout          time.Duration `default:"4s" help:"Deadline for each request."`
	connection.Flags `group:"Connection:"`
}

// Run uploads the file, unless it is stored already.
func (c *uploadCommand) Run(ctx context.Context, std cli.Streams) error {
	client, err := caller.New(c.Flags, c.Timeout, nil)
	if err != nil {
		return err
	}
	defer client.Close()
	file, err := ship.Describe(ctx, c.Path)
	if err != nil {
		return cli.Exit(cli.Refused, err)
	}
	if err := client.Connect(); err != nil {
		return err
	}
	if err := ship.Upload(ctx, client.Request, []ship.File{file}, progress.NewPainter(std.Err)); err != nil {
		return err
	}
	directory := ""
	if file.Directory {
		directory = `,"directory":true`
	}
	fmt.Fprintf(std.Out, "{\"sha256\":%q,\"size\":%d%s}\n", file.SHA256, file.Size, directory)
	return nil
}
