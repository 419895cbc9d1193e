package watch

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/runtime"
	"muster/wire"
)

type rollout struct {
	connection.Flags
	Name string `arg:"" help:"Name of the rollout."`
}

func (c rollout) Run(ctx context.Context, std cli.Streams) error {
	if !wire.ValidName(c.Name) {
		return cli.Exit(cli.Usage, errors.New("the rollout's name must match "+wire.NamePattern))
	}
	show, silent := newPainter(std.Out), 0
	var last wire.RolloutStatus
	err := follow(ctx, c.Flags, std, wire.BucketRollouts, c.Name, func(ctx context.Context, bus *runtime.Bus) (bool, error) {
		var s wire.RolloutStatus
		if err := bus.Ask(ctx, wire.Subject(wire.Rollout, "status", c.Name), nil, &s); err != nil {
			switch e := wire.AsError(err); {
			case e.Code == wire.RolloutNotFound:
				return true, cli.Exit(cli.Refused, errors.New(e.Message))
			case e.Code == wire.CorruptRecord:
				return true, cli.Exit(cli.Fault, errors.New(e.Message))
			case last.State != "": // a rollout outlives its replicas, and so does who waits for it
				p := rolloutProgress(last)
				p.notes = []string{"no answer, it is asked again: " + err.Error()}
				show.paint(p)
			case silent+1 >= patience:
				return true, cli.Exit(cli.Unavailable, fmt.Errorf("ask for the rollout's status: %w", err))
			}
			silent++
			return false, nil
		}
		last = s
		show.paint(rolloutProgress(s))
		switch s.State {
		case wire.RolloutHalted, wire.RolloutReturned:
			return true, cli.Exit(cli.Conflict, errors.New(strings.TrimSuffix(fmt.Sprintf("rollout %s has %s: %s", c.Name, s.State, s.Message), ": ")))
		case wire.RolloutCancelled, wire.RolloutSuperseded: // the message begins with the state
			return true, cli.Exit(cli.Conflict, fmt.Errorf("rollout %s was %s", c.Name, s.Message))
		case wire.RolloutRunning, wire.RolloutPaused, wire.RolloutReturning, wire.RolloutDone:
		}
		return s.State == wire.RolloutDone, nil
	})
	if err == nil && last.State != wire.RolloutDone {
		return cli.Exit(cli.Interrupted, errors.New("interrupted; the rollout is not affected"))
	}
	return err
}

func rolloutProgress(s wire.RolloutStatus) progress {
	p := progress{title: fmt.Sprintf("%s %s step=%d", s.Rollout, s.State, s.Step), bars: []bar{{"done", s.Done, s.Hives}}}
	for _, b := range []bar{{"back", s.Back, 0}, {"failed", s.Failed, 0}, {"off", s.Off, 0}, {"silent", s.Silent, 0}, {"left", s.LeftAlone, 0}} {
		if b.all = s.Hives; b.done > 0 {
			p.bars = append(p.bars, b)
		}
	}
	for _, h := range s.Worst[:min(len(s.Worst), notesShown)] {
		p.notes = append(p.notes, fmt.Sprintf("%s %s: %q", h.Hive, h.Why, h.Error)) // a hive wrote it
	}
	switch {
	case s.State == wire.RolloutHalted || s.State == wire.RolloutPaused:
		p.notes = append(p.notes, "to go on: muster rollout resume "+s.Rollout, "to roll it back: muster rollout return "+s.Rollout,
			"to end it as it is: muster rollout cancel "+s.Rollout)
	case s.WaitingFor != "":
		p.notes = append(p.notes, "waits for "+s.WaitingFor)
	}
	return p
}
