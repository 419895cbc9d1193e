// Package hivelist implements `muster hive list`. The fleet index decides each hive's state; this
// package reads all of its pages (read.go) and prints them.
package hivelist

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/glance"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/screen"
	"muster/internal/fleet"
	"muster/wire"
)

// Command is the command `muster hive list`.
type Command struct {
	Select           cmdio.Repeated     `placeholder:"NAME=VALUE,..." help:"Only hives that have all of these labels."`
	Output           cmdio.OutputFormat `short:"o" placeholder:"table|json" help:"Output format. The default is a table on a terminal and JSON in a pipe."`
	Timeout          time.Duration      `default:"15s" help:"Deadline for each request and its retries."`
	connection.Flags `group:"Connection:"`
}

// Help returns the long description for `muster hive list --help`.
func (Command) Help() string {
	return `Lists every hive that has a declaration, labels or a report. The version is the one in the hive's latest report. For example:

    muster hive list --select role=web`
}

// Run prints the hives. It prints nothing unless it could read all of them.
func (c Command) Run(ctx context.Context, std cli.Streams) error {
	var selector map[string]string
	if c.Select.Values != nil {
		if err := c.Select.DecodeInto(&selector, cmdio.FileReader(ctx, std.In)); err != nil {
			return cmdio.UsageErrorf("--select: %w", err)
		} else if len(selector) == 0 {
			return cmdio.UsageErrorf("--select needs at least one label")
		}
	}
	client, err := caller.New(c.Flags, c.Timeout, nil)
	if err != nil {
		return err
	}
	defer client.Close()
	list, err := read(ctx, client, selector)
	if err != nil {
		return err
	}
	switch {
	case !c.Output.UseTable(std.Out):
		text, err := caller.Encode(list)
		if err != nil {
			return fmt.Errorf("encode the list of hives: %w", err)
		}
		cmdio.PrintJSON(std.Out, text)
	case len(list.Hives) > 0:
		fmt.Fprint(std.Out, table(screen.Of(std.Out), list.Hives, time.Now()))
	case selector != nil:
		fmt.Fprintln(std.Out, "No hive has these labels.")
	default:
		fmt.Fprintln(std.Out, "There are no hives.")
	}
	if list.Warning != "" {
		fmt.Fprintln(std.Err, "muster: warning:", list.Warning)
	}
	return nil
}

// table renders one row per hive. It omits the last column if no hive has a problem.
func table(s screen.Screen, hives []hive, now time.Time) string {
	head := []string{"hive", "state", "version", "labels", "problem"}
	rows, columns := make([][]screen.Cell, len(hives)), len(head)-1
	for i, h := range hives {
		state, problem := h.stateCell(now), h.problem(now)
		if problem != "" {
			columns = len(head)
		}
		rows[i] = []screen.Cell{{Text: h.Hive}, state, {Text: cmp.Or(h.Version, unknown)}, {Text: h.labelText()}, {Text: problem, Tone: state.Tone}}
	}
	for i := range rows {
		rows[i] = rows[i][:columns]
	}
	return s.Table(head[:columns], rows)
}

var tones = map[fleet.Grade]screen.Tone{fleet.Healthy: screen.Good, fleet.InProgress: screen.Warn, fleet.Faulty: screen.Bad}

func (h hive) stateCell(now time.Time) screen.Cell {
	cell := screen.Cell{Text: strings.ReplaceAll(glance.StateLabel(h.State), "_", " "), Tone: tones[fleet.GradeHive(h.State)]}
	if !h.Since.IsZero() {
		cell.Text += " for " + screen.Age(now.Sub(h.Since))
	}
	if h.Drained {
		cell.Text += ", drained"
	}
	if h.Error != "" && cell.Tone != screen.Bad {
		cell.Text, cell.Tone = cell.Text+", needs attention", screen.Bad
	}
	return cell
}

// problem returns the hive's error. For an undeclared hive it adds whether the hive is silent, because
// the state does not tell.
func (h hive) problem(now time.Time) string {
	var report string
	switch {
	case h.State != wire.HiveUndeclared || h.fromOlderReplica():
		return h.Error
	case h.LastReport.IsZero():
		report = "the hive has labels, but has never reported"
	case now.Sub(h.LastReport) <= wire.ReportStale:
		return h.Error
	default:
		report = "silent for " + screen.Age(now.Sub(h.LastReport))
	}
	return strings.TrimPrefix(h.Error+"; "+report, "; ")
}

func (h hive) labelText() string {
	if h.LabelsUnreadable {
		return "unreadable"
	} else if h.Labels == nil {
		return unknown
	}
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(h.Labels)) {
		pairs = append(pairs, key+"="+h.Labels[key])
	}
	return strings.Join(pairs, " ")
}
