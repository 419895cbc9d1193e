package function

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/cmd/muster/call/reply"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/screen"
	"muster/internal/deployment"
	"muster/internal/health"
	"muster/wire"
)

// list is the command `muster function list`.
type list struct{ Flags }

// Run prints the functions. It prints nothing unless it could read all of them.
func (c list) Run(ctx context.Context, std cli.Streams) error {
	client, err := caller.New(c.Connection, c.Timeout, nil)
	if err != nil {
		return err
	}
	defer client.Close()
	var all wire.CustomFunctions
	for query := (wire.Page{}); ; {
		var page wire.CustomFunctions
		if err := client.Request(ctx, wire.Subject(wire.Registry, "list"), query, &page); err != nil {
			return err
		}
		if all.Functions, query.After = append(all.Functions, page.Functions...), page.Next; page.Next == "" {
			break
		}
	}
	switch {
	case !c.Output.UseTable(std.Out):
		return printJSON(std, all)
	case len(all.Functions) == 0:
		fmt.Fprintln(std.Out, "There are no functions. To write one, run muster new function NAME.")
	default:
		fmt.Fprint(std.Out, listTable(screen.Of(std.Out), all.Functions))
	}
	return nil
}

// listTable puts the functions with problems first.
func listTable(s screen.Screen, functions []wire.CustomFunction) string {
	head := []string{"function", "state", "replicas", "versions", "storage"}
	var troubled, healthy [][]screen.Cell
	for _, f := range functions {
		row := []screen.Cell{{Text: f.Function}, stateCell(f.State()), {Text: strconv.Itoa(f.Replicas)}, {Text: strings.Join(f.Versions, ", ")}, {Text: storage(f)}}
		if len(f.Problems) > 0 {
			troubled = append(troubled, append(row, screen.Cell{Text: f.Problems[0], Tone: screen.Bad}))
		} else {
			healthy = append(healthy, row)
		}
	}
	if len(troubled) > 0 {
		head = append(head, "problem")
	}
	return s.Table(head, append(troubled, healthy...))
}

func stateCell(state string) screen.Cell {
	if state == wire.FunctionHealthy {
		return screen.Cell{Text: state, Tone: screen.Good}
	}
	return screen.Cell{Text: strings.ReplaceAll(state, "_", " "), Tone: screen.Bad}
}

func storage(f wire.CustomFunction) string {
	if f.MaxBytes == 0 {
		return health.FormatBytes(f.Bytes)
	}
	return health.FormatBytes(f.Bytes) + " of " + health.FormatBytes(f.MaxBytes)
}

// status is the command `muster function status`.
type status struct{ Named }

// Help is printed by muster function status --help.
func (status) Help() string {
	return `A function is healthy if a node hosts it or a replica has reported within the last 10 s, none reports a problem, its work is neither paused nor stalled, and it has no dead letters. Exit codes: 0 healthy, 1 it needs attention or its state is unknown, 3 no such function, 5 NATS is unreachable.`
}

// exitUnhealthy is the exit code of `muster status` for something that needs attention or is unknown.
const exitUnhealthy = 1

// Run prints the status.
func (c status) Run(ctx context.Context, std cli.Streams) error {
	client, err := c.open(nil)
	if err != nil {
		return err
	}
	defer client.Close()
	if err := client.Connect(); err != nil {
		return err
	}
	s, err := ask(ctx, std, c.Named, client, "status", struct{}{}, statusTable)
	if e, ok := errors.AsType[*cli.Ended](err); ok && (e.Code == cli.Unavailable || e.Code == cli.Fault) {
		return cli.Exit(exitUnhealthy, e.Err)
	} else if err == nil && s.State != wire.FunctionHealthy {
		return cli.Exit(exitUnhealthy, nil)
	}
	return err
}

func statusTable(s wire.FunctionStatus, v reply.View, _ []byte) string {
	var rows [][]screen.Cell
	add := func(label string, value screen.Cell) {
		if value.Text != "" {
			rows = append(rows, []screen.Cell{{Text: label, Tone: screen.Faint}, value})
		}
	}
	count := func(n uint64) screen.Cell { return screen.Cell{Text: strconv.FormatUint(n, 10)} }
	add("function", screen.Cell{Text: s.Function})
	add("state", stateCell(s.State))
	for _, problem := range s.Problems {
		add("problem", screen.Cell{Text: problem, Tone: screen.Bad})
	}
	add("replicas", screen.Cell{Text: strconv.Itoa(s.Replicas)})
	if s.Replicas == 0 && !s.LastSeen.IsZero() {
		add("last seen", screen.Cell{Text: screen.Ago(v.Now.Sub(s.LastSeen))})
	}
	add("versions", screen.Cell{Text: strings.Join(s.Versions, ", ")})
	add("storage", screen.Cell{Text: storage(s.CustomFunction)})
	add("storage use", screen.Cell{Text: describeUse(s)})
	add("waiting triggers", count(s.WaitingTriggers))
	add("waiting effects", count(s.WaitingEffects))
	for _, w := range s.Waiting {
		add("waiting", waitingCell(w, v.Now))
	}
	for _, text := range s.Uncounted {
		add("uncounted", screen.Cell{Text: text})
	}
	add("dead letters", count(s.DeadLetters))
	for _, t := range s.Schedules {
		text := fmt.Sprintf("%s %s at %q, due %s", t.Op, t.Key, t.Schedule, screen.Ago(v.Now.Sub(t.Due)))
		if t.Error != "" {
			text = "its next tick is unreadable"
		}
		add("schedule", screen.Cell{Text: text})
	}
	if d := s.Deployment; d != nil {
		for _, node := range d.Nodes {
			add("node", screen.Cell{Text: node.Node + " " + describeNode(node)})
		}
		for _, version := range slices.Backward(d.Versions) {
			add("version", screen.Cell{Text: describeVersion(version, d.Live, v.Now)})
		}
		add("last refusal", screen.Cell{Text: d.Refusal})
		add("grants", screen.Cell{Text: deployment.Flags(d.Grants)})
	}
	add("see", screen.Cell{Text: s.See})
	return v.Screen.Table(nil, rows)
}

// describeUse leaves out the kinds below one percent.
func describeUse(s wire.FunctionStatus) string {
	var parts []string
	for _, use := range s.StorageUse {
		if percent := 100 * float64(use.Bytes) / float64(s.Bytes); percent >= 1 {
			parts = append(parts, fmt.Sprintf("%.0f%% %s", percent, strings.ReplaceAll(use.Kind, "_", " ")))
		}
	}

	if parts == nil {
		return ""
	}
	return "about " + strings.Join(parts, ", ")
}

func waitingCell(w wire.WaitingWork, now time.Time) screen.Cell {
	cell := screen.Cell{Text: strings.ReplaceAll(w.Kind, "_", " ")}
	if w.To != "" {
		cell.Text += " to " + w.To
	}
	cell.Text += fmt.Sprintf(": %d, the oldest from %s", w.Count, screen.Ago(now.Sub(w.Since)))

	if w.Stalled {
		cell.Text += ", stalled"
		cell.Tone = screen.Bad
	}
	if w.Cause != "" {
		cell.Text += "; " + w.Cause
	}
	return cell
}

func describeVersion(v wire.FunctionVersion, live int, now time.Time) string {
	text := fmt.Sprintf("v%d, deployed %s", v.Number, screen.Ago(now.Sub(v.Time)))
	if v.By != "" {
		text += " by " + v.By
	}
	if v.Number == live {
		text += ", live"
	} else if v.RolledBack {
		text += ", rolled back"
	}
	return text
}
