package watch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/progress"
	"muster/functions/join"
	"muster/runtime"
	"muster/wire"
)

// rack is the command `muster watch rack`. It shows the progress of a rack's join, in which its
// sleds form a trust quorum, start their management agents and apply a network config. For a rack
// that has joined, it shows the membership or network change in progress.
type rack struct {
	connection.Flags
	causesFlag        // --causes: also print who wrote each revision of the rack's record
	Name       string `arg:"" help:"Name of the rack."`
}

// Run displays progress until the join or change has ended. It returns an error if the join failed,
// a change was cancelled or rolled back, maxFailedPolls status requests failed in a row, or the wait was
// interrupted.
func (c rack) Run(ctx context.Context, std cli.Streams) error {
	if err := validateName("rack", c.Name); err != nil {
		return err
	}
	// With --causes, the returned std.Out does not count as a terminal, so the painter prints lines
	// instead of bars.
	std, stop, err := c.startCauses(ctx, c.Flags, std, wire.BucketRacks, c.Name)
	if err != nil {
		return err
	}
	defer stop()
	display := progress.NewPainter(std.Out)
	failedPolls := 0
	joined, sawChange := false, false
	var last progress.State
	err = pollOnChange(ctx, c.Flags, std, wire.BucketRacks, c.Name, func(ctx context.Context, bus *runtime.Bus) (done bool, _ error) {
		var s join.Status
		if err := bus.Ask(ctx, wire.Subject(wire.Join, "status", c.Name), nil, &s); err != nil {
			if failedPolls++; failedPolls >= maxFailedPolls {
				return true, cli.Exit(cli.Unavailable, fmt.Errorf("request the rack's status: %w", err))
			}
			last.Notes = []string{"request failed, retrying: " + err.Error()}
			display.Paint(last)
			return false, nil
		}
		failedPolls = 0
		last = progressOf(s)
		display.Paint(last)
		if s.State == join.Failed {
			return true, cli.Exit(cli.Conflict, errors.New(s.Message))
		}
		if s.Change != nil {
			sawChange = true
			return false, nil
		}
		joined = s.State == join.Completed || s.State == join.Initialized // Initialized: like Completed, for a cluster's first rack
		// OutcomeWentBack means rolled back.
		if c := s.LastChange; sawChange && c != nil && c.Outcome == wire.OutcomeWentBack {
			return true, cli.Exit(cli.Conflict, fmt.Errorf("network config generation %d was not confirmed in time; the sleds are rolling back to generation %d", c.Generation, s.Generation))
		}
		if c := s.LastChange; c != nil && c.Outcome == wire.OutcomeCalledOff {
			return true, cli.Exit(cli.Conflict, errors.New("the last change of members was cancelled; the rack has its previous sleds"))
		}
		return joined, nil
	})
	if err == nil && !joined && sawChange { // pollOnChange also returns nil if ctx ends
		return cli.Exit(cli.Interrupted, errors.New("interrupted; the rack's change continues"))
	}
	if err == nil && !joined {
		return cli.Exit(cli.Interrupted, errors.New("interrupted before the rack joined; the join is not affected"))
	}
	return err
}

// progressOfChange returns the progress of s.Change. A change passes through the same states as a
// join, so it is converted to a join status and displayed as one.
func progressOfChange(s join.Status) progress.State {
	c := s.Change
	asJoin := join.Status{
		Rack: s.Rack + " changes its " + c.Kind + ":", State: join.State(c.State), Message: s.Message, Members: c.Members, Missing: c.Missing,
	}
	for _, p := range c.Problems {
		asJoin.AddProblem([]wire.Baseboard{p.Baseboard}, p.Problem)
	}
	asJoin.Problems = append(asJoin.Problems, s.Problems...)
	p := progressOf(asJoin)
	if c.Kind == wire.ChangeNetwork {
		p.Bars = p.Bars[len(p.Bars)-1:] // only the "network" stage applies
	}
	if c.ConfirmBefore != nil { // a trial
		p.Notes = append(p.Notes, "rolls back at "+c.ConfirmBefore.Format(time.RFC3339),
			fmt.Sprintf(`to keep it: muster call join.confirm.%s '{"generation":%d}'`, s.Rack, c.Generation))
	}
	return p
}

// progressOf returns the progress of a rack. Each bar counts the sleds that have finished one stage:
// preparing the trust quorum, committing it, starting their agents, and applying the network config.
// s.Missing lists the sleds for which the current stage is waiting.
func progressOf(s join.Status) progress.State {
	if s.Change != nil {
		return progressOfChange(s)
	}
	total := max(len(s.Members), len(s.Sleds), len(s.Missing))
	if s.Config != nil {
		total = max(total, len(s.Config.Members))
	}
	// stage is the position of the active bar, from 1. It is 5 after the last stage, and 0 in other states.
	stage := map[join.State]int{
		join.Preparing: 1, join.Committing: 2, join.StartingAgents: 3, join.ConfiguringNetwork: 4, join.AwaitingConfirmation: 4,
		join.AwaitingCompletion: 5, join.Completed: 5, join.Initialized: 5,
	}[s.State]
	p := progress.State{Bars: []progress.Bar{{Name: "prepares", Total: total}, {Name: "commits", Total: total}, {Name: "starts", Total: total}, {Name: "network", Total: total}}}
	for i := range p.Bars {
		switch {
		case stage > i+1:
			p.Bars[i].Done = total
		case stage == i+1:
			p.Bars[i].Done = total - len(s.Missing)
		}
	}
	p.Title = strings.TrimSpace(s.Rack + " " + string(s.State))
	if s.Message != "" {
		p.Title += ": " + s.Message
	}
	if s.State == join.AwaitingCompletion {
		p.Notes = append(p.Notes, "to complete it: muster call join.complete."+s.Rack)
	}
	if c := s.LastChange; c != nil {
		p.Notes = append(p.Notes, "last change ("+c.Kind+"): "+c.Outcome)
	}
	if n := len(s.Missing); n > 0 {
		var names []string
		for _, b := range s.Missing[:min(n, maxListed)] {
			names = append(names, b.String())
		}
		p.Notes = append(p.Notes, "waiting for "+strings.Join(names, " ")+andMore(n))
	}
	for i, problem := range s.Problems {
		if i == maxListed {
			p.Notes = append(p.Notes, strings.TrimSpace(andMore(len(s.Problems))))
			break
		}
		p.Notes = append(p.Notes, problem.Baseboard.String()+": "+problem.Problem)
	}
	return p
}

// andMore returns the suffix that counts the unlisted items of a list of n, or "" if all are listed.
func andMore(n int) string {
	if n <= maxListed {
		return ""
	}
	return fmt.Sprintf(" and %d more", n-maxListed)
}
