package function

import (
	"context"
	"fmt"
	"time"

	"muster/cmd/muster/call/reply"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/internal/ctxtime"
	"muster/wire"
)

const (
	dropInterval = 2 * time.Second // see [wire.Dropped]
	dropTimeout  = time.Minute     // one request must read all timers
)

// pause is the command `muster function pause`.
type pause struct {
	Named
	Drop bool `help:"Also delete its waiting work, permanently and without dead letters."`
	Yes  bool `short:"y" help:"With --drop, do not ask for confirmation."`
}

// Help is printed by muster function pause --help.
func (pause) Help() string {
	return `A paused function starts no send, fetch, effect, timer, schedule, reaction or trigger. It still serves requests, and new work waits. --drop deletes what muster function status lists as waiting, and reactions skip their unread events. Records, schedules and timers that are not due stay.`
}

// Run pauses the function.
func (c pause) Run(ctx context.Context, std cli.Streams) error {
	if !c.Drop {
		return setPaused(ctx, std, c.Named, "pause")
	}

	client, err := c.open(nil)
	if err != nil {
		return err
	}
	defer client.Close()

	if err := c.confirm(ctx, std); err != nil {
		return err
	}
	if err := client.Request(ctx, c.subject("pause"), nil, &wire.PauseChanged{}); err != nil {
		return err
	}

	dropped, err := c.dropAll(ctx)
	if err != nil {
		fmt.Fprintln(std.Err, "muster: some of the waiting work may be left; run this command again")
		return err
	}
	if err := printResult(std, c.Flags, dropped); err != nil {
		return err
	}

	if c.Output.UseTable(std.Out) {
		fmt.Fprintf(std.Out, "%s is still paused. Once it is fixed: muster function resume %[1]s\n", c.Function)
	}
	return nil
}

func (c pause) confirm(ctx context.Context, std cli.Streams) error {
	if c.Yes {
		return nil
	}
	if !std.Attended() {
		return cmdio.UsageErrorf("--drop deletes all waiting work of %s; confirm that with --yes", c.Function)
	}
	return std.Confirm(ctx, fmt.Sprintf("Pause %s, and delete its waiting sends, fetches, effects, triggers, messages and due timers? They cannot be replayed.", c.Function))
}

func (c pause) dropAll(ctx context.Context) (wire.Dropped, error) {
	total := wire.Dropped{Function: c.Function}
	client, err := caller.New(c.Connection, max(c.Timeout, dropTimeout), nil)
	if err != nil {
		return total, err
	}
	defer client.Close()
	client.NoResend = true // a copy would take part of the count

	for {
		var d wire.Dropped
		if err := client.Request(ctx, c.subject("drop"), nil, &d); err != nil {
			return total, err
		}

		total.Changed = total.Changed || d.Changed
		total.Pending += d.Pending
		total.Triggers += d.Triggers
		total.Jobs += d.Jobs
		total.Messages += d.Messages
		total.Outbox += d.Outbox
		total.Timers += d.Timers

		if !d.Unfinished {
			return total, nil
		}
		if !ctxtime.Sleep(ctx, dropInterval) {
			return total, cli.Exit(cli.Interrupted, ctx.Err())
		}
	}
}

// resume is the command `muster function resume`.
type resume struct{ Named }

// Run resumes the function.
func (c resume) Run(ctx context.Context, std cli.Streams) error {
	return setPaused(ctx, std, c.Named, "resume")
}

func setPaused(ctx context.Context, std cli.Streams, n Named, op string) error {
	client, err := n.open(nil)
	if err != nil {
		return err
	}
	defer client.Close()

	_, err = ask(ctx, std, n, client, op, struct{}{}, func(p wire.PauseChanged, _ reply.View, _ []byte) string {
		if p.Paused {
			return fmt.Sprintf("The queued work of %s is paused. To continue it: muster function resume %[1]s\n", n.Function)
		}
		return fmt.Sprintf("The queued work of %s continues.\n", n.Function)
	})
	return err
}
