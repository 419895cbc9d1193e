package watch

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/progress"
	"muster/runtime"
	"muster/wire"
)

// rollout is the command `muster watch rollout`. It shows the progress of a rollout. The API calls
// a rollback "return": the states RolloutReturning and RolloutReturned mean rolling back and rolled
// back.
type rollout struct {
	connection.Flags
	Name string `arg:"" help:"Name of the rollout."`
}

// Run displays progress until the rollout ends or halts. It returns nil only if the rollout
// has completed its last step.
func (c rollout) Run(ctx context.Context, std cli.Streams) error {
	if err := validateName("rollout", c.Name); err != nil {
		return err
	}
	display, failedPolls := progress.NewPainter(std.Out), 0
	var last wire.RolloutStatus // the last status received
	// The callback runs periodically and whenever the stored rollout changes, until it returns done.
	err := pollOnChange(ctx, c.Flags, std, wire.BucketRollouts, c.Name, func(ctx context.Context, bus *runtime.Bus) (done bool, _ error) {
		var s wire.RolloutStatus
		if err := bus.Ask(ctx, wire.Subject(wire.Rollout, "status", c.Name), nil, &s); err != nil {
			switch e := wire.AsError(err); {
			case e.Code == wire.RolloutNotFound:
				return true, cli.Exit(cli.Refused, errors.New(e.Message))
			case e.Code == wire.CorruptRecord:
				return true, cli.Exit(cli.Fault, errors.New(e.Message))
			case last.State != "": // an earlier request succeeded, so assume an outage and retry indefinitely
				p := rolloutProgress(last, display.IsTerminal())
				p.Notes = []string{"request failed, retrying: " + err.Error()}
				display.Paint(p)
			case failedPolls+1 >= maxFailedPolls:
				return true, cli.Exit(cli.Unavailable, fmt.Errorf("request the rollout's status: %w", err))
			}
			failedPolls++
			return false, nil
		}
		last = s
		display.Paint(rolloutProgress(s, display.IsTerminal()))
		switch s.State {
		case wire.RolloutHalted, wire.RolloutReturned:
			outcome := "has halted"
			if s.State == wire.RolloutReturned {
				outcome = "was rolled back"
			}
			return true, cli.Exit(cli.Conflict, errors.New(strings.TrimSuffix(fmt.Sprintf("rollout %s %s: %s", c.Name, outcome, s.Message), ": ")))
		case wire.RolloutCancelled, wire.RolloutSuperseded: // s.Message begins with the state's name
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

// terminalLabels maps the names of hive counts and problems to the words shown on a terminal. Output
// to a pipe uses the names themselves, because scripts parse it.
var terminalLabels = map[string]string{"back": "rolled back", "off": "out of sync", "left": "skipped", "left_alone": "skipped"}

// rolloutProgress returns the progress of a rollout: a bar for the hives that are healthy with the
// change, and a bar for each other nonzero count of hives. Notes list the hives with the worst
// problems, and then either the commands that continue a stopped rollout or what the rollout is
// waiting for.
func rolloutProgress(s wire.RolloutStatus, onTerminal bool) progress.State {
	label := func(name string) string {
		if text, ok := terminalLabels[name]; ok && onTerminal {
			return text
		}
		return name
	}
	p := progress.State{Title: fmt.Sprintf("%s %s step=%d", s.Rollout, s.State, s.Step), Bars: []progress.Bar{{Name: "done", Done: s.Done, Total: s.Hives}}}
	for _, b := range []progress.Bar{{Name: "back", Done: s.Back}, {Name: "failed", Done: s.Failed}, {Name: "off", Done: s.Off}, {Name: "silent", Done: s.Silent}, {Name: "left", Done: s.LeftAlone}} {
		if b.Done > 0 {
			p.Bars = append(p.Bars, progress.Bar{Name: label(b.Name), Done: b.Done, Total: s.Hives})
		}
	}
	for _, h := range s.Worst[:min(len(s.Worst), maxListed)] {
		p.Notes = append(p.Notes, fmt.Sprintf("%s %s: %q", h.Hive, label(h.Why), h.Error)) // quoted because the hive supplies the text
	}
	switch {
	case s.RollbackFailure != "":
		p.Notes = append(p.Notes, "to retry the rollback: muster rollout rollback "+s.Rollout, "to leave the hives as they are: muster rollout cancel "+s.Rollout)
	case s.State == wire.RolloutHalted || s.State == wire.RolloutPaused:
		p.Notes = append(p.Notes, "to continue: muster rollout resume "+s.Rollout, "to roll it back: muster rollout rollback "+s.Rollout,
			"to end it without a rollback: muster rollout cancel "+s.Rollout)
	case s.WaitingFor != "":
		p.Notes = append(p.Notes, "waiting for "+s.WaitingFor)
	}
	return p
}
