// Package apprun implements `muster app run` and `cancel` (run.go), and `muster app logs` (logs.go).
package apprun

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/ship"
	"muster/cmd/muster/screen"
	"muster/internal/ctxtime"
	"muster/wire"
)

const (
	requestTimeout = 15 * time.Second
	pollInterval   = 250 * time.Millisecond
	// failedExit is the exit code of `muster app run` for a run without one of its own.
	failedExit = 125
)

// app is the connection of one command to one app.
type app struct {
	name   string
	client *caller.Client
	std    cli.Streams
}

// withApp connects and calls do. It shortens an error reply to its message.
func withApp(flags connection.Flags, name string, std cli.Streams, do func(app) error) error {
	if !wire.ValidName(name) {
		return cli.Exit(cli.Refused, fmt.Errorf("invalid app name %.80q: it must match %s", name, wire.NamePattern))
	}
	client, err := caller.New(flags, requestTimeout, nil)
	if err != nil {
		return err
	}
	defer client.Close()
	err = do(app{name, client, std})
	if _, isReply := errors.AsType[*wire.Error](err); isReply {
		err = cli.Exit(cmdio.ExitCodeOf(err), ship.Plain(err))
	}
	return client.NoteUncertain(err, "the request with the id %s may or may not have been applied; see muster app status")
}

func (a app) status(ctx context.Context) (s wire.AppStatus, err error) {
	err = a.client.Request(ctx, wire.Subject(wire.App, "status", a.name), nil, &s)
	return s, err
}

func (a app) find(ctx context.Context, number int) (wire.AppRun, error) {
	s, err := a.status(ctx)
	if i := slices.IndexFunc(s.Runs, func(r wire.AppRun) bool { return r.Run == number }); i >= 0 {
		return s.Runs[i], nil
	} else if err == nil {
		err = cli.Exit(cli.Refused, fmt.Errorf("app %s keeps no run %d; muster app status %[1]s lists its runs", a.name, number))
	}
	return wire.AppRun{}, err
}

// start requests a run. If that would overlap a scheduled run, it first waits once for that to end.
func (a app) start(ctx context.Context, request wire.AppRunStart) (started wire.AppRunChanged, err error) {
	for hasWaited := false; ; hasWaited = true {
		// An interrupt must not lose the number of a run that was accepted.
		if err = a.client.Request(context.WithoutCancel(ctx), wire.Subject(wire.App, "run", a.name), request, &started); hasWaited || !caller.HasCode(err, wire.AppState) {
			return started, err
		}
		other, isBlocked := a.client.ErrorBody(err).Details["run"].(float64)
		if !isBlocked {
			return started, err
		}
		fmt.Fprintf(a.std.Err, "muster: waiting for run %d to end\n", int(other))
		if _, err := a.follow(ctx, int(other), nil); err != nil {
			return started, err
		}
	}
}

func (a app) cancel(ctx context.Context, number int) error {
	return a.client.Request(ctx, wire.Subject(wire.App, "cancel", a.name), wire.AppRunCancel{Run: number}, &wire.AppRunChanged{})
}

// follow returns a run once it has ended or its outcome is unknown. If out is not nil, it prints the
// run's output meanwhile. It outlasts outages.
func (a app) follow(ctx context.Context, number int, out *stream) (wire.AppRun, error) {
	for shown := ""; ; {
		r, err := a.find(ctx, number)
		note := r.Detail
		if err != nil && !isTransient(err) {
			return r, err
		} else if err != nil {
			note = ship.Plain(err).Error() + "; retrying"
		}
		isOver := !r.Ended.IsZero() || r.State == wire.RunUnknown
		if out != nil && (r.State == wire.RunRunning && r.Detail == "" || r.ExitCode != nil || r.State == wire.RunUnknown && !r.Ended.IsZero()) {
			out.hive, out.query.Run = r.Hive, r.ID
			if err := a.printRest(ctx, out); err != nil && isOver && ctx.Err() == nil {
				fmt.Fprintf(a.std.Err, "muster: the output may be incomplete: %v\n", ship.Plain(err))
			}
		}
		if isOver {
			return r, nil
		} else if note != shown && note != "" && ctx.Err() == nil {
			shown = note
			fmt.Fprintf(a.std.Err, "muster: run %d: %s\n", number, screen.Safe(note))
		}
		if !ctxtime.Sleep(ctx, pollInterval) {
			return r, cli.Exit(cli.Interrupted, errors.New("interrupted"))
		}
	}
}

// isTransient reports whether a request may succeed later. A connection closes for good when its user is
// no longer known, as after a restore.
func isTransient(err error) bool {
	return cmdio.ExitCodeOf(err) == cli.Unavailable && !errors.Is(err, nats.ErrConnectionClosed)
}

func describe(r wire.AppRun) string {
	state := r.State
	if state == wire.RunUnknown {
		state = "has an unknown outcome"
	}
	if r.Detail != "" {
		state += ": " + r.Detail
	}
	return screen.Safe(fmt.Sprintf("run %d on %s %s", r.Run, r.Hive, state))
}

// Run is the command `muster app run`.
type Run struct {
	App              string   `arg:"" help:"Name of the app."`
	Command          []string `arg:"" optional:"" sep:"none" help:"The program and its arguments, after --. Without one, a scheduled app's command runs now."`
	Hive             string   `placeholder:"HIVE" help:"Run it on this hive. The default is one on which the app is healthy."`
	connection.Flags `group:"Connection:"`
}

// Help returns the long description for `muster app run --help`.
func (Run) Help() string {
	return `The command runs in the directory of the app's agent, with its variables and without input. Its output is printed as text, with secrets hidden. An interrupt cancels it. Once the run is accepted, the exit code is the command's, or 125 if it could not start, was cancelled or has an unknown outcome. For example:

    muster app run web -- node app/report.js --days 7
    muster app run backup`
}

// Run starts the run, and follows it.
func (c *Run) Run(ctx context.Context, std cli.Streams) error {
	return withApp(c.Flags, c.App, std, func(a app) error {
		started, err := a.start(ctx, wire.AppRunStart{Command: c.Command, Hive: c.Hive})
		if err != nil {
			return err
		}
		out := &stream{}
		r, err := a.follow(ctx, started.Run, out)
		if ctx.Err() != nil {
			fmt.Fprintf(std.Err, "muster: cancelling run %d\n", started.Run)
			ctx = context.WithoutCancel(ctx) // a second interrupt ends the process
			if err = a.cancel(ctx, started.Run); err == nil {
				if r, err = a.follow(ctx, started.Run, out); err == nil {
					return cli.Exit(cli.Interrupted, errors.New(describe(r)))
				}
			}
		}
		switch {
		case err != nil:
			return cli.Exit(failedExit, fmt.Errorf("run %d may still be running: %s", started.Run, ship.Plain(err).Error()))
		case r.State == wire.RunSucceeded:
			return nil
		case r.ExitCode != nil && *r.ExitCode != 0 && !r.Cancelled:
			return cli.Exit(*r.ExitCode, nil)
		}
		return cli.Exit(failedExit, errors.New(describe(r)))
	})
}

// Cancel is the command `muster app cancel`.
type Cancel struct {
	App              string `arg:"" help:"Name of the app."`
	Number           int    `arg:"" name:"run" help:"Number of the run, from muster app status."`
	connection.Flags `group:"Connection:"`
}

// Help returns the long description for `muster app cancel --help`.
func (Cancel) Help() string {
	return `The run's processes get the app's stop signal, and SIGKILL after its stop timeout. If the hive does not reply, nothing waits for the run any longer, and the hive stops it when it returns. For example:

    muster app cancel backup 12`
}

// Run cancels the run, and waits until it has ended.
func (c *Cancel) Run(ctx context.Context, std cli.Streams) error {
	return withApp(c.Flags, c.App, std, func(a app) error {
		if err := a.cancel(ctx, c.Number); err != nil {
			return err
		}
		r, err := a.follow(ctx, c.Number, nil)
		if err == nil {
			fmt.Fprintln(std.Out, describe(r))
		}
		return err
	})
}
