package function

import (
	"context"
	"errors"
	"io"
	"os/exec"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/jstest"
	"muster/cmd/muster/internal/module"
	"muster/cmd/muster/internal/ship"
	"muster/internal/dial"
	"muster/internal/fn/child"
	"muster/internal/fn/core"
	"muster/internal/fn/host"
	"muster/internal/gctune"
)

// This file has the commands that run a function on this machine.

// run is the command `muster function run`.
type run struct {
	HTTP       cli.Address      `name:"http" default:"127.0.0.1:0" placeholder:"ADDR" help:"Address for /livez, /readyz and /metrics (default: a free port on 127.0.0.1)."`
	Connection connection.Flags `embed:"" group:"Connection:"`
	Command    []string         `arg:"" help:"The program and its arguments, after --."`
}

// Daemon marks the command as one that runs until it is signalled. See [cli.Daemon].
func (run) Daemon() {}

// Help is printed by muster function run --help.
func (run) Help() string {
	return `The program answers lines of JSON on its standard input, as docs/guests.md describes:

    muster function run -- python3 handler.py

It is not sandboxed, and up to four copies of it run. On a cluster, connect as the user function:NAME.`
}

// Run serves until ctx ends.
func (c run) Run(ctx context.Context, std cli.Streams) error {
	if _, err := exec.LookPath(c.Command[0]); err != nil {
		return cli.Exit(cli.Usage, err)
	}
	log := cli.Log(std.Err)
	pool := child.New(child.Config{
		Command: func() (*exec.Cmd, error) { return exec.Command(c.Command[0], c.Command[1:]...), nil }, //nolint:gosec,noctx // the user's command; the pool stops it
		Log:     func() io.Writer { return std.Err },
		Fault:   func(text string) { log.Error("a process of the function has failed", "cause", text) },
	})
	defer pool.Close()
	keep := context.AfterFunc(ctx, pool.Close) // after the start, it must finish the requests in flight
	def, err := core.FromGuest(pool.Ask)
	if !keep() {
		return nil
	} else if err != nil {
		return cli.Exit(cli.Refused, ship.Plain(err))
	}
	gctune.Start()
	err = host.Run(ctx, def, host.Config{Flags: dial.Flags(c.Connection), HTTP: string(c.HTTP), Log: log, Out: std.Out})
	if _, isSetting := errors.AsType[dial.SettingError](err); isSetting {
		return cli.Exit(cli.Usage, err)
	}
	return err
}

// test is the command `muster function test`.
type test struct {
	Path string `arg:"" optional:"" default:"." help:"The function's folder or main file. The default is the current folder."`
}

// Help is printed by muster function test --help.
func (test) Help() string {
	return `It runs the files *.test.js and *.test.ts of a function in JavaScript or TypeScript, with the function in memory and a fake clock. It needs no server. The exit code is 1 if a test fails.`
}

// Run runs the tests.
func (c test) Run(ctx context.Context, std cli.Streams) error {
	source, err := module.Find(c.Path)
	if err != nil {
		return cli.Exit(cli.Usage, err)
	} else if source.Kind != module.Script {
		return cmdio.UsageErrorf("%s is not in JavaScript or TypeScript; test a Go function with go test", c.Path)
	}
	if passed, err := jstest.Run(ctx, source, safeWriter{std.Out}); err != nil {
		return cli.Exit(1, err)
	} else if !passed {
		return cli.Exit(1, nil)
	}
	return nil
}
