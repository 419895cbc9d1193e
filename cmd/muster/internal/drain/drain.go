// Package drain implements `muster hive drain`. The drain is a mark beside the hive's labels, which the
// app function obeys. This command also stops the agents that belong to no app, and lists them in the mark.
package drain

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/precheck"
	"muster/cmd/muster/internal/ship"
	"muster/cmd/muster/screen"
	"muster/internal/agentconfig"
	"muster/internal/ctxtime"
	"muster/wire"
)

// Command is the command `muster hive drain`.
type Command struct {
	Hive             string        `arg:"" help:"Name of the hive."`
	Undo             bool          `help:"Return the hive to service."`
	Yes              bool          `short:"y" help:"Do not ask for confirmation."`
	Timeout          time.Duration `default:"15s" help:"Deadline for each request and its retries."`
	connection.Flags `group:"Connection:"`
}

// Help returns the long description for `muster hive drain --help`.
func (Command) Help() string {
	return `Sets the hive's agents offline, and waits until they have stopped. Their data and the hive's labels stay, and muster apply starts nothing there until --undo. On a terminal, it asks before it stops an app's last instance. For example:

    muster hive drain h2
    muster hive drain h2 --undo`
}

const pollInterval = 250 * time.Millisecond

// Run drains the hive, or undoes that. Repeating it completes what an interrupted call has begun.
func (c Command) Run(ctx context.Context, std cli.Streams) error {
	if !wire.ValidName(c.Hive) {
		return cli.Exit(cli.Refused, fmt.Errorf("invalid hive name %.80q: it must match %s", c.Hive, wire.NamePattern))
	}
	client, err := caller.New(c.Flags, c.Timeout, nil)
	if err != nil {
		return err
	}
	defer client.Close()
	found, err := client.SearchHives(ctx, wire.HiveSearch{Name: c.Hive})
	if err == nil && !slices.ContainsFunc(found, func(h wire.HiveFound) bool { return h.Hive == c.Hive }) {
		return cli.Exit(cli.Refused, fmt.Errorf("there is no hive %s; see muster hive list", c.Hive))
	}
	var declared wire.Declaration
	if err == nil {
		if err = client.Request(ctx, wire.Subject(wire.Declare, "view", c.Hive), nil, &declared); caller.HasCode(err, wire.HiveNotDeclared) {
			err = nil
		}
	}
	if err == nil && c.Undo {
		err = c.undo(ctx, std, client, declared)
	} else if err == nil {
		err = c.drain(ctx, std, client, declared)
	}
	if err != nil {
		return cli.Exit(cmdio.ExitCodeOf(err), ship.Plain(err))
	}
	return nil
}

func (c Command) drain(ctx context.Context, std cli.Streams, client *caller.Client, declared wire.Declaration) error {
	apps, err := precheck.ReadApps(ctx, client)
	if err != nil {
		return err
	}
	stops, err := precheck.Relabelling{Drain: c.Hive}.Stops(ctx, client, apps)
	if err != nil {
		return err
	}
	stops = slices.DeleteFunc(stops, func(s precheck.AppStop) bool { return !s.Whole })
	for _, s := range stops {
		fmt.Fprintf(std.Err, "muster: warning: this stops the last healthy instance of app %s\n", screen.Safe(s.App))
	}
	if len(stops) > 0 && !c.Yes && std.Attended() {
		if err := std.Confirm(ctx, "Drain "+c.Hive+"?"); err != nil {
			return err
		}
	}
	var own, restart []string // the agents that no app stops, and those of them that are up
	for _, name := range slices.Sorted(maps.Keys(declared.Agents)) {
		a := declared.Agents[name]
		stamp, isStamped := agentconfig.StampOf(a.Config)
		isApps := isStamped && !stamp.Stopped && slices.ContainsFunc(apps, func(s wire.AppStatus) bool { return s.App == name && !isRestored(s) })
		if !isApps && (a.State == wire.Up || a.State == wire.Paused) {
			if own = append(own, name); a.State == wire.Up {
				restart = append(restart, name)
			}
		}
	}
	if _, err := c.mark(ctx, client, wire.Label{Drain: &wire.Drain{Agents: restart}}); err != nil {
		return err
	} else if err := c.set(ctx, client, own, wire.Offline); err != nil {
		return err
	}
	return c.wait(ctx, std, client)
}

// isRestored reports whether the app changes no hive, because it is paused after a restore.
func isRestored(s wire.AppStatus) bool { return s.State == wire.AppPaused }

func (c Command) undo(ctx context.Context, std cli.Streams, client *caller.Client, declared wire.Declaration) error {
	reader, err := caller.New(c.Flags, c.Timeout, nil) // a client has one request id, and reading the mark uses that too
	if err != nil {
		return err
	}
	defer reader.Close()
	labels, err := c.mark(ctx, reader, wire.Label{})
	if err != nil {
		return err
	} else if labels.Drain == nil {
		fmt.Fprintln(std.Out, c.Hive, "is not drained")
		return nil
	}
	stopped := slices.DeleteFunc(labels.Drain.Agents, func(name string) bool { return declared.Agents[name].State != wire.Offline })
	if err := c.set(ctx, client, stopped, wire.Up); err != nil {
		return err
	} else if _, err := c.mark(ctx, client, wire.Label{Undrain: true}); err != nil {
		return err
	}
	fmt.Fprintln(std.Out, c.Hive, "is back in service, and starts its agents")
	return nil
}

func (c Command) mark(ctx context.Context, client *caller.Client, request wire.Label) (reply wire.Labelled, err error) {
	err = client.Request(ctx, wire.Subject(wire.Declare, "label", c.Hive), request, &reply)
	return reply, err
}

func (c Command) set(ctx context.Context, client *caller.Client, agents []string, state wire.State) error {
	if len(agents) == 0 {
		return nil
	}
	request := wire.Apply{Agents: map[string]*wire.Agent{}, Existing: true, Reply: wire.ReplyBrief}
	for _, name := range agents {
		request.Agents[name] = &wire.Agent{State: state}
	}
	return client.Request(ctx, wire.Subject(wire.Declare, "apply", c.Hive), request, &wire.Declaration{})
}

// wait returns once a recent report shows that nothing runs on the hive.
func (c Command) wait(ctx context.Context, std cli.Streams, client *caller.Client) error {
	for shown := ""; ; {
		running, err := c.running(ctx, client)
		switch list := screen.Safe(cmdio.AbbreviateList(running)); {
		case ctx.Err() != nil:
		case err != nil:
			return cli.Exit(cmdio.ExitCodeOf(err), fmt.Errorf("hive %s is marked as drained, but what it runs is unknown: %s", c.Hive, ship.Plain(err).Error()))
		case len(running) == 0:
			fmt.Fprintln(std.Out, c.Hive, "is drained")
			return nil
		case list != shown:
			shown = list
			fmt.Fprintf(std.Err, "waiting for %s to stop\n", list)
		}
		if !ctxtime.Sleep(ctx, pollInterval) {
			return cli.Exit(cli.Interrupted, errors.New("interrupted; the drain continues"))
		}
	}
}

// running names the agents and runs on the hive that may not have stopped.
func (c Command) running(ctx context.Context, client *caller.Client) (names []string, err error) {
	status, _, err := client.HiveStatus(ctx, c.Hive)
	if err != nil || status.Revision == 0 {
		return nil, err
	} else if status.Stale {
		return nil, cli.Exit(cli.Conflict, errors.New("it is not reporting. It stops its agents when it returns"))
	} else if len(status.Undeclared) > 0 {
		return nil, cli.Exit(cli.Conflict, fmt.Errorf("it has the undeclared agents %s; declare them offline", cmdio.AbbreviateList(status.Undeclared)))
	}
	for _, name := range slices.Sorted(maps.Keys(status.Agents)) {
		if a := status.Agents[name]; a.Wanted == wire.Up || a.Wanted == wire.Paused || a.Reported != wire.Offline && a.Reported != wire.Destroyed {
			if a.Error != "" && a.Wanted == wire.Offline && a.Warning == "" {
				name += " (" + a.Error + ")"
			}
			names = append(names, name)
		}
	}
	if names != nil {
		return names, nil
	}
	apps, err := precheck.ReadApps(ctx, client)
	for _, app := range apps {
		for _, r := range app.Runs {
			if r.Hive == c.Hive && r.Ended.IsZero() {
				names = append(names, fmt.Sprintf("run %d of %s", r.Run, app.App))
			}
		}
	}
	return names, err
}
