package serve

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/internal/release"
	"muster/internal/server/level"
)

// levelCommand is the command `muster server level`.
type levelCommand struct {
	connection.Flags
	Action string `arg:"" optional:"" default:"show" enum:"show,hold,release" help:"One of show (the default), hold and release."`
}

// Help is printed by muster server level --help.
func (levelCommand) Help() string {
	return `The level decides which features the cluster may use. It rises once all nodes and replicas are upgraded, and older releases must not run after that. To keep the way back open, hold it before you upgrade. The command needs the role admin, and also works on your own NATS servers.`
}

func (c levelCommand) Run(ctx context.Context, std cli.Streams) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	ctx, refusals := connection.Refusable(ctx)
	nc, err := c.Dial(refusals)
	if err != nil {
		return connection.DialFailed(err)
	}
	defer nc.Close()

	s, err := c.apply(ctx, nc)
	if err != nil {
		return connection.Failed(ctx, c.Action+" the level as an admin", err)
	}

	switch {
	case s.Held || s.Waiting != "":
		fmt.Fprintln(std.Out, s.Obstacle())
	case s.Level < release.Current:
		fmt.Fprintf(std.Out, "the level is %d, and rises once the registry finds all nodes and replicas upgraded\n", s.Level)
	default:
		fmt.Fprintf(std.Out, "the level is %d\n", s.Level)
	}
	return nil
}

func (c levelCommand) apply(ctx context.Context, nc *nats.Conn) (release.State, error) {
	if c.Action == "show" {
		stored, err := level.Read(ctx, nc)
		return stored.State, err
	}
	return level.SetHeld(ctx, nc, c.Action == "hold")
}

// untilOutdated returns a context that also ends once the cluster's level is above this binary's.
func (p *process) untilOutdated(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancelCause(ctx)
	p.bus.Level().OnOutdated(cancel)
	return ctx
}

// outdated returns the error with which a process below the cluster's level exits. It is a usage error,
// so that systemd does not restart the process.
func (p *process) outdated() error {
	if err := p.bus.Level().Outdated(); err != nil {
		return cli.Exit(cli.Usage, err)
	}
	return nil
}
