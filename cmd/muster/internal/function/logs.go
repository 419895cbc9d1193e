package function

import (
	"context"
	"fmt"
	"slices"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/ship"
	"muster/cmd/muster/screen"
	"muster/internal/ctxtime"
	"muster/wire"
)

// logs is the command `muster function logs`.
type logs struct {
	Named
	Tail   int  `short:"n" default:"100" placeholder:"N" help:"Number of lines to show (default ${default})."`
	Follow bool `short:"f" help:"Keep showing new lines, until interrupted."`
}

// Help is printed by muster function logs --help.
func (logs) Help() string {
	return `It shows what the handlers have printed, their exceptions, and why a process was killed. Each node keeps the latest 500 lines in memory. The output is text, also in a pipe, unless you ask for -o json.`
}

const logsInterval = 250 * time.Millisecond

// Run prints the log. With --follow it outlasts outages, and continues where it stopped.
func (c logs) Run(ctx context.Context, std cli.Streams) error {
	if c.Tail < 0 {
		return cmdio.UsageErrorf("--tail must not be negative")
	}
	client, err := c.open(nil)
	if err != nil {
		return err
	}
	defer client.Close()
	// Only this op exists on muster serve, and says that it hosts nothing. Logs need no readable record.
	if err := client.Request(ctx, c.subject("deployment"), nil, &wire.Deployment{}); caller.HasCode(err, wire.InvalidRequest) {
		return plain(err)
	}
	var last wire.FunctionLogs
	for isFirst, failing := true, false; ; isFirst = false {
		var reply wire.FunctionLogs
		err := client.Request(ctx, c.subject("logs"), wire.FunctionLogQuery{After: last.Next}, &reply)
		switch {
		case err == nil:
			if isFirst {
				reply.Lines = reply.Lines[max(len(reply.Lines)-c.Tail, 0):]
			}
			if err := c.print(std, reply, last.Unreachable); err != nil {
				return err
			}
			last = reply
		case isFirst || ctx.Err() == nil && cmdio.ExitCodeOf(err) != cli.Unavailable:
			return plain(err)
		case !failing && ctx.Err() == nil:
			fmt.Fprintf(std.Err, "muster: %v; retrying\n", ship.Plain(err))
		}
		if failing = err != nil; !c.Follow || !ctxtime.Sleep(ctx, logsInterval) {
			return nil
		}
	}
}

func (c logs) print(std cli.Streams, reply wire.FunctionLogs, knownUnreachable []string) error {
	for _, node := range reply.Unreachable {
		if !slices.Contains(knownUnreachable, node) {
			fmt.Fprintf(std.Err, "muster: %s does not answer, so its lines are missing\n", screen.Safe(node))
		}
	}
	for _, line := range reply.Lines {
		if c.Output != "json" {
			fmt.Fprintf(std.Out, "%s %s v%d %s\n", line.Time.Format("2006-01-02T15:04:05.000Z"), screen.Safe(line.Node), line.Version, screen.SafeLines(line.Text))
		} else if err := printJSON(std, line); err != nil {
			return err
		}
	}
	return nil
}
