package function

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/progress"
	"muster/cmd/muster/internal/ship"
	"muster/cmd/muster/screen"
	"muster/internal/ctxtime"
	"muster/wire"
)

// This file follows a deployment, a rollback or a change of grants until the nodes have carried it out.

const (
	followInterval = 50 * time.Millisecond
	// followWithin exceeds a node's own limits for compiling and verifying a module.
	followWithin = 10 * time.Minute
	// retriedWithin is how soon a node tries again to load a module that it has missed.
	retriedWithin = 5 * time.Second
	// quietFor is how long a change may take before its steps are printed.
	quietFor = time.Second
)

func (n Named) subject(op string) string { return wire.Subject(wire.Registry, op, n.Function) }

// deployed is the output of deploy and rollback.
type deployed struct {
	Function string              `json:"function"`
	Version  int                 `json:"version"`
	Changed  bool                `json:"changed"`
	Nodes    []wire.FunctionNode `json:"nodes"`
}

// change requests a version, and prints where it is live.
func (n Named) change(ctx context.Context, std cli.Streams, client *caller.Client, op string, body any) error {
	var change wire.DeploymentChange
	if err := client.Request(ctx, n.subject(op), body, &change); err != nil && op == "rollback" {
		return client.NoteUncertain(plain(err), "The rollback may still take effect. Repeat it only with --id %s, or it may go back two versions.")
	} else if err != nil {
		return client.NoteUncertain(plain(err), "The deployment (request %s) may still take effect. It is safe to run the command again.")
	}
	d, err := n.follow(ctx, std, client, func(d wire.Deployment) (bool, error) { return judge(change, d) })
	if err != nil {
		return err
	}
	n.warnOfStatus(ctx, std, client)
	if !n.Output.UseTable(std.Out) {
		return printJSON(std, deployed{n.Function, d.Live, change.Changed, d.Nodes})
	}
	verb := map[bool]string{true: "is live", false: "is already live"}[change.Changed]
	fmt.Fprintf(std.Out, "%s v%d %s on %s\n", n.Function, d.Live, verb, screen.Safe(strings.Join(reachable(d), ", ")))
	return nil
}

// isExternal reports whether a version in a function's status is that of a replica which no node hosts.
func isExternal(version string) bool { return !strings.HasPrefix(version, "v") }

func reachable(d wire.Deployment) (names []string) {
	for _, node := range d.Nodes {
		if node.State != wire.NodeUnreachable {
			names = append(names, node.Node)
		}
	}
	return names
}

// isSettled reports whether every reachable node has done what it can, and there is such a node.
func isSettled(d wire.Deployment) bool {
	return reachable(d) != nil && !slices.ContainsFunc(d.Nodes, func(node wire.FunctionNode) bool { return node.Step != "" })
}

// judge reports whether a change is over, and returns an error unless its version is then live everywhere.
func judge(change wire.DeploymentChange, d wire.Deployment) (isOver bool, _ error) {
	switch {
	case d.Attempt != change.Attempt:
		return true, cli.Exit(cli.Conflict, fmt.Errorf("another deployment, rollback or removal has followed this one; see muster function status %s", change.Function))
	case d.Pending != 0:
		return false, nil
	case d.Live != change.Version && d.Live == 0:
		return true, cli.Exit(cli.Refused, fmt.Errorf("%s is refused: %s\nNothing was deployed.", change.Function, screen.SafeLines(d.Refusal))) //nolint:staticcheck // it is the command's output
	case d.Live != change.Version:
		return true, cli.Exit(cli.Refused, fmt.Errorf("%s v%d is refused: %s\nVersion %d keeps serving.", change.Function, change.Version, screen.SafeLines(d.Refusal), d.Live)) //nolint:staticcheck // as above
	}
	var failures []error
	for _, node := range d.Nodes {
		switch {
		case node.State == wire.NodeUnreachable:
		case node.Step != "":
			return false, nil
		case node.Version != d.Live:
			failures = append(failures, fmt.Errorf("%s v%d is not live on %s: %s", change.Function, d.Live, node.Node, screen.Safe(strings.Join(node.Problems, "; "))))
		}
	}
	if failures != nil {
		return true, cli.Exit(cli.Fault, errors.Join(failures...))
	}
	return reachable(d) != nil, nil
}

// follow shows the nodes' steps until isOver says so. It then warns of what is not in order.
func (n Named) follow(ctx context.Context, std cli.Streams, client *caller.Client, isOver func(wire.Deployment) (bool, error)) (d wire.Deployment, err error) {
	display, goesOn := progress.NewPainter(std.Err), "the nodes carry on; see muster function status "+n.Function
	for began := time.Now(); ; {
		d = wire.Deployment{}
		err := client.Request(ctx, n.subject("deployment"), nil, &d)
		switch {
		case ctx.Err() != nil:
			return d, cli.Exit(cli.Interrupted, errors.New("interrupted; "+goesOn))
		case err != nil:
			return d, cli.Exit(cmdio.ExitCodeOf(err), fmt.Errorf("%w; the change is stored, and %s", ship.Plain(err), goesOn))
		case time.Since(began) > followWithin:
			return d, cli.Exit(cli.Unavailable, fmt.Errorf("it is not done after %v; %s", followWithin, goesOn))
		}
		done, err := isOver(d)
		if time.Since(began) > quietFor && (!done || display.IsTerminal()) {
			display.Paint(progressOf(n.Function, d))
		}
		if err != nil && (cmdio.ExitCodeOf(err) != cli.Fault || time.Since(began) > retriedWithin) {
			return d, err
		} else if done && err == nil {
			break
		}
		ctxtime.Sleep(ctx, min(followInterval+time.Since(began)/20, time.Second))
	}
	for _, node := range d.Nodes {
		if node.State == wire.NodeUnreachable {
			fmt.Fprintf(std.Err, "warning: %s %s; it catches up by itself\n", screen.Safe(node.Node), describeNode(node))
		}
		for _, problem := range node.Problems {
			fmt.Fprintf(std.Err, "warning: on %s, %s\n", screen.Safe(node.Node), screen.Safe(problem))
		}
	}
	return d, nil
}

func progressOf(function string, d wire.Deployment) progress.State {
	bar := progress.Bar{Name: "nodes", Total: len(reachable(d))}
	s := progress.State{Title: "deploying " + function}
	for _, node := range d.Nodes {
		if node.Step != "" {
			s.Notes = append(s.Notes, node.Node+": "+node.Step)
		} else if d.Pending == 0 && node.Version == d.Live {
			bar.Done++
		}
	}
	s.Bars = []progress.Bar{bar}
	return s
}

// describeNode continues a sentence about a node.
func describeNode(node wire.FunctionNode) (text string) {
	switch {
	case node.State == wire.NodeUnreachable && node.Since.IsZero():
		return "does not answer; it is down, or runs a release without hosting"
	case node.State == wire.NodeUnreachable:
		return "has not answered since " + node.Since.Format(time.RFC3339)
	case node.State == wire.NodeAbsent:
		text = "serves no version"
	case node.State == wire.NodeIdle:
		text = fmt.Sprintf("serves v%d, idle", node.Version)
	default:
		text = fmt.Sprintf("serves v%d", node.Version)
	}
	if node.Step != "" {
		text += "; " + node.Step
	}
	if node.Unconfined != "" {
		text += "; runs without " + node.Unconfined
	}
	return text
}

// warnOfStatus warns of a pause, and of replicas that neither a deployment nor a removal stops.
func (n Named) warnOfStatus(ctx context.Context, std cli.Streams, client *caller.Client) {
	var status wire.FunctionStatus
	if client.Request(ctx, n.subject("status"), nil, &status) != nil {
		return
	}

	if !status.Paused.IsZero() {
		fmt.Fprintf(std.Err, "warning: the queued work of %s is paused; to continue it: muster function resume %[1]s\n", n.Function)
	}
	if slices.ContainsFunc(status.Versions, isExternal) {
		fmt.Fprintf(std.Err, "warning: replicas of %s run outside the nodes, and still answer requests; stop them\n", n.Function)
	}
}
