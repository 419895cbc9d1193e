package call

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/call/reply"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/screen"
	"muster/wire"
)

// Apply is the command `muster apply`.
type Apply struct {
	File             typed         `short:"f" required:"" placeholder:"PATH" help:"A folder of YAML and JSON files, one file, or - for standard input; again for more."`
	Diff             bool          `aliases:"dry-run" help:"Only show what would change; --dry-run is the same. Readers may do this."`
	Yes              bool          `short:"y" help:"On a terminal, do not ask."`
	Output           output        `short:"o" placeholder:"table|json" help:"By default a table on a terminal; in a pipe a line of JSON for each hive that differs."`
	Timeout          time.Duration `default:"4s" help:"How long each request may take, at most 60s."`
	connection.Flags `group:"Connection:"`
}

// Help is printed by muster apply --help.
func (Apply) Help() string {
	return `Each document names a hive and agents of it:

    hive: h1
    agents:
      web: {state: up, config: {command: [./web]}}

It shows what would change, asks on a terminal, and changes each hive in one revision. A mistake in any file stops it before that. What the files do not name stays as it is. For example:

    muster apply -f fleet/ --diff`
}

func (c Apply) Run(ctx context.Context, std cli.Streams) error {
	to, err := newCaller(c.Flags, c.Timeout, nil)
	if err != nil {
		return err
	}
	defer to.close()
	fleet, err := c.read(ctx, std.In)
	if err != nil {
		return to.unsent(ctx, io.Discard, err)
	}
	plans, err := drawAll(ctx, to, fleet, false)
	if c.Diff && to.refused.Err() != nil { // a reader; a caller that NATS has refused sends nothing more
		if to, err = newCaller(c.Flags, c.Timeout, nil); err != nil {
			return err
		}
		defer to.close()
		plans, err = drawAll(ctx, to, fleet, true)
	}
	if err != nil {
		return err
	}
	printWarnings(std.Err, fleet, plans)
	plans = slices.DeleteFunc(plans, func(p *plan) bool { return len(p.Agents) == 0 })
	due := 0
	for _, p := range plans {
		if p.body.DryRun = p.body.DryRun || c.Diff; !p.body.DryRun && p.blocked == nil {
			due++
		}
	}
	table, asks, notes := c.Output.table(std.Out), due > 0 && !c.Yes && std.Attended(), std.Err
	if table {
		notes = std.Out
	}
	if (table || asks) && len(plans) > 0 {
		fmt.Fprintln(notes, differences(screen.Of(notes), plans))
	}
	if asks {
		if err := std.Confirm(ctx, fmt.Sprintf("Change %s?", screen.Count(due, hiveID))); err != nil {
			return err
		}
	}
	errs := to.each(ctx, len(plans), func(ctx context.Context, i int) error {
		if plans[i].body.DryRun || plans[i].blocked != nil {
			return plans[i].blocked
		}
		return plans[i].carryOut(ctx, to, asks)
	})
	if table {
		std.Out = io.Discard
	}
	return report(std.Out, notes, to, len(fleet), plans, errs)
}

// read reads all files, and tells all their mistakes at once.
func (c Apply) read(ctx context.Context, stdin io.Reader) (_ manifest.Fleet, err error) {
	fleet := manifest.Fleet{}
	var mistakes []error
	for _, path := range c.File.values {
		files := []string{path}
		if path == "" {
			return nil, usage("-f is empty; is a variable not set?")
		} else if path != "-" {
			if files, err = manifest.Find(path); err != nil {
				return nil, stopped(cli.Usage, unchanged, err)
			}
		}
		for _, file := range files {
			text, err := readUpTo(ctx, file, stdin, manifest.MaxFile)
			if err != nil {
				return nil, stopped(cli.Usage, unchanged, err)
			}
			mistakes = append(mistakes, fleet.Add(fileName(file), text)...)
		}
	}
	if mistakes != nil {
		return nil, stopped(cli.Refused, unchanged, mistakes...)
	}
	if len(fleet) == 0 {
		return nil, usage("no document in %s; of a folder, files are read whose names end in .yaml, .yml or .json", strings.Join(c.File.values, ", "))
	}
	return fleet, nil
}

// drawAll returns a plan for each hive, if none would be refused.
func drawAll(ctx context.Context, to *caller, fleet manifest.Fleet, readOnly bool) (plans []*plan, err error) {
	if err := to.connect(); err != nil {
		return nil, err
	}
	for _, hive := range slices.Sorted(maps.Keys(fleet)) {
		plans = append(plans, &plan{Hive: hive, body: fleet[hive].Body, readOnly: readOnly})
	}
	errs := to.each(ctx, len(plans), func(ctx context.Context, i int) error { return plans[i].draw(ctx, to) })
	if to.refused.Err() != nil { // no file is to blame
		return nil, stopped(cli.Refused, unchanged, context.Cause(to.refused))
	}
	var refusals []error
	for i, err := range errs {
		if code := codeOf(err); code == cli.Unavailable || code == cli.Interrupted { // no file is to blame
			return nil, stopped(code, unchanged, err)
		} else if err != nil {
			refusals = append(refusals, fmt.Errorf("%s: hive %s: %w", fleet[plans[i].Hive].Place(to.bodyOf(err).Details), plans[i].Hive, err))
		}
	}
	if refusals != nil {
		return nil, stopped(worst(errs), unchanged, refusals...)
	}
	return plans, nil
}

func differences(s screen.Screen, plans []*plan) string {
	var rows [][]screen.Cell
	for _, p := range plans {
		if p.blocked != nil {
			why := p.blocked.Error()
			if e, ok := errors.AsType[*wire.Error](p.blocked); ok {
				why = e.Message
			}
			rows = append(rows, []screen.Cell{{Text: p.Hive}, {}, {Text: "skipped: " + why, Tone: screen.Bad}})
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(p.Agents)) {
			change, tone := p.Agents[name], screen.Warn
			if change.To.State == wire.Destroyed {
				tone = screen.Bad
			} else if change.From == nil {
				tone = screen.Good
			}
			for _, line := range reply.Change(change, 0) {
				rows = append(rows, []screen.Cell{{Text: p.Hive}, {Text: name}, {Text: line, Tone: tone}})
			}
		}
	}
	return s.Table([]string{hiveID, "agent", "change"}, rows)
}

// report tells what became of the plans for some of all hives: a line of JSON for each, and the sum in the notes.
func report(lines, notes io.Writer, to *caller, all int, plans []*plan, errs []error) error {
	var failures []error
	changed, shown := 0, 0
	for i, p := range plans {
		var line any = p
		switch {
		case errs[i] != nil:
			line, failures = failure{p.Hive, to.bodyOf(errs[i])}, append(failures, fmt.Errorf("hive %s: %w", p.Hive, errs[i]))
		case p.Changed:
			changed++
		case p.body.DryRun:
			shown++
		}
		text, err := encode(line)
		if err != nil {
			return fmt.Errorf("encode the line of hive %s: %w", p.Hive, err)
		}
		printJSON(lines, text)
	}
	var sum []string
	for i, n := range []int{changed, shown, all - changed - shown - len(failures), len(failures)} {
		if n > 0 {
			sum = append(sum, fmt.Sprint(n, []string{" changed", " would change", " unchanged", " failed"}[i]))
		}
	}
	say(notes, "%s: %s.", screen.Count(all, hiveID), strings.Join(sum, ", "))
	if failures != nil {
		return stopped(worst(errs), "run it again to see what is left to do", failures...)
	}
	return nil
}

const unchanged = "nothing was changed"

// stopped ends the command with a list of what stood in its way.
func stopped(code int, upshot string, causes ...error) error {
	const most = 50
	lines := []string{upshot + ":"}
	for _, cause := range causes[:min(len(causes), most)] {
		lines = append(lines, screen.Safe(cause.Error()))
	}
	if len(causes) > most {
		lines = append(lines, fmt.Sprintf("and %d more", len(causes)-most))
	}
	return cli.Exit(code, errors.New(strings.Join(lines, "\n  ")))
}
