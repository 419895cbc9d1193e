// Package apply implements `muster apply`. Start with [Apply.Run], which reads the files (input.go),
// plans the changes of hives (plan.go) and apps (apps.go), checks them (guards.go), and makes them.
package apply

import (
	"cmp"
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
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/precheck"
	"muster/cmd/muster/internal/progress"
	"muster/cmd/muster/internal/ship"
	"muster/cmd/muster/screen"
	"muster/wire"
)

// Apply is the command `muster apply`. It reads the desired state of hives and their agents, and of
// apps, from files. It shows how that differs from the stored state, uploads the files that configs
// name, sends one request for each hive and app that differs, and follows the apps' rollouts.
type Apply struct {
	File             cmdio.Repeated     `short:"f" required:"" placeholder:"PATH" help:"A directory of YAML and JSON files, a single file, or - for standard input. Can be repeated."`
	Diff             bool               `aliases:"dry-run" help:"Show the changes without applying them (alias: --dry-run). The reader role may use this."`
	Yes              bool               `short:"y" help:"Do not ask for confirmation."`
	Owner            *string            `placeholder:"NAME" help:"Mark the apps as belonging to this set of files, for --prune."`
	Prune            bool               `help:"Remove this owner's apps that the files omit, and stop an app on the hives that its new selector does not match. Both require --owner. Also allow new labels to stop a whole app. Data stays."`
	IgnoreOwner      bool               `help:"Take over, change or stop apps even if they have another owner than --owner."`
	NoOutsideFiles   bool               `help:"Refuse a config whose from names a file outside the working directory, also through a symbolic link. Use it in CI."`
	Detach           bool               `help:"Start the apps' rollouts without waiting for them."`
	Output           cmdio.OutputFormat `short:"o" placeholder:"table|json" help:"Output format. The default is a table on a terminal, and in a pipe a line of JSON for each hive and app that differs."`
	Timeout          time.Duration      `default:"15s" help:"Deadline for each request and its retries."`
	connection.Flags `group:"Connection:"`
}

// Help returns the long description for `muster apply --help`.
func (Apply) Help() string {
	return `A document defines an app, which runs on every hive with certain labels:

    app: web
    select: {role: web}
    config:
      command: [./web]
      files: {web: {from: build/web, executable: true}}

Or it names a hive, and some or all of its agents and labels:

    hive: h1
    labels: {role: web}
    agents:
      db: {state: up, config: {command: [postgres]}}

The command shows the changes, asks for confirmation on a terminal, uploads files, and updates each hive in one revision. It then waits for the apps' rollouts, and exits with 4 if one fails. If any file has an error, nothing is changed. What the files omit stays as it is. For example:

    muster apply -f fleet/ --diff`
}

// Run computes the changes, asks for confirmation if the command is interactive, and makes them.
func (c Apply) Run(ctx context.Context, std cli.Streams) error {
	if c.Owner != nil && !wire.ValidName(*c.Owner) {
		return cmdio.UsageErrorf("--owner must match %s", wire.NamePattern)
	}
	client, err := caller.New(c.Flags, c.Timeout, nil)
	if err != nil {
		return err
	}
	defer client.Close()
	hooks := hookHives{client, map[string]bool{}}
	set, files, outside, err := c.readFiles(ctx, std.In, hooks)
	if err != nil {
		return client.ReportUnsent(ctx, io.Discard, err)
	}
	uploads, err := checkReferences(ctx, client, set, files, hooks)
	if err != nil {
		return err
	}
	if err := checkServices(ctx, client, set, hooks); err != nil {
		return err
	} else if err := respectDrains(ctx, client, std.Err, set.Hives); err != nil {
		return err
	}
	plans, err := planAll(ctx, client, set.Hives, false) // false: send dry-run requests to get the diffs
	// client.Denied is a context that is cancelled when NATS denies a request for lack of
	// permission, after which the client sends nothing more. Read-only users may not send dry-run
	// requests, so read the stored state with a new client and compute the diffs locally.
	if c.Diff && client.Denied.Err() != nil {
		client = client.Fork()
		defer client.Close()
		plans, err = planAll(ctx, client, set.Hives, true)
	}
	if err != nil {
		return err
	}
	printWarnings(std.Err, set.Hives, plans)
	plans = slices.DeleteFunc(plans, func(p *plan) bool { return len(p.Agents)+len(p.Labels) == 0 }) // drop the hives without changes
	apps, err := c.planApps(ctx, client, set, slices.ContainsFunc(plans, func(p *plan) bool { return len(p.Labels) > 0 }))
	if err != nil {
		return err
	}
	a := application{Apply: c, client: client, totalHives: len(set.Hives), plans: plans, apps: apps, uploads: uploads, outside: outside, jsonOut: std.Out, messages: std.Err}
	useTable := c.Output.UseTable(std.Out)
	if useTable { // the table replaces the lines of JSON
		a.jsonOut, a.messages = io.Discard, std.Out
	}
	refusals, err := a.guard(ctx, std.Err, set)
	if err != nil {
		return cmdio.ExitWithCauses(cmdio.ExitCodeOf(err), cmdio.NothingChanged, err)
	} else if refusals != nil {
		if useTable {
			a.show(true)
		}
		return cmdio.ExitWithCauses(cmdio.MaxExitCode(refusals), cmdio.NothingChanged, refusals...)
	}
	// An owner is not needed to let labels stop an app. Demanding one would make --prune also remove
	// the apps that these files omit.
	if c.Prune && c.Owner == nil && !slices.ContainsFunc(a.stops, func(s precheck.AppStop) bool { return s.Whole }) && (len(set.Apps) > 0 || !setsLabels(set.Hives)) {
		return cmdio.UsageErrorf("--prune requires --owner, so that it removes only the apps of these files")
	}
	question := a.question()
	a.confirmed = question != "" && !c.Yes && std.Attended()
	a.show(useTable || a.confirmed)
	if a.confirmed {
		if err := std.Confirm(ctx, question); err != nil {
			return err
		}
	}
	err = a.run(ctx)
	if !c.Diff {
		err = client.NoteUncertain(err, "a change with the request id %s may or may not have been applied; run the command again")
	}
	return err
}

// hiveID is the noun for a hive in messages and table headers.
const hiveID = "hive"

// application is the planned work of one `muster apply`.
type application struct {
	Apply
	client     *caller.Client
	totalHives int     // in the files, including those without changes
	plans      []*plan // of the hives that differ
	apps       []*appPlan
	stops      []precheck.AppStop // that the new labels cause
	uploads    []ship.File
	outside    []error // one for each file from outside the working directory
	confirmed  bool    // the user is asked to confirm the displayed changes

	jsonOut, messages io.Writer
}

// question returns the prompt for the changes, or "" if there are none to make. It also marks the plans
// of a dry run.
func (a *application) question() string {
	hives, apps := 0, 0
	for _, p := range a.plans {
		// A file can also ask for a dry run. p.blocked is the reason to skip the hive, if any.
		if p.body.DryRun = p.body.DryRun || a.Diff; !p.body.DryRun && p.blocked == nil {
			hives++
		}
	}
	for _, p := range a.apps {
		if p.differs() && !a.Diff {
			apps++
		}
	}
	switch {
	case hives > 0 && apps > 0:
		return fmt.Sprintf("Change %s and %s?", screen.Count(hives, hiveID), screen.Count(apps, "app"))
	case hives > 0:
		return fmt.Sprintf("Change %s?", screen.Count(hives, hiveID))
	case apps > 0:
		return fmt.Sprintf("Change %s?", screen.Count(apps, "app"))
	}
	return ""
}

// show prints the changes as tables. Without withTables, it prints only what would stop or replace agents,
// and the files from outside the working directory.
func (a *application) show(withTables bool) {
	if withTables && len(a.plans) > 0 {
		fmt.Fprintln(a.messages, diffTable(screen.Of(a.messages), a.plans))
	}
	if table := appTable(screen.Of(a.messages), a.apps, a.stops, !withTables); table != "" {
		fmt.Fprintln(a.messages, table)
	}
	for _, file := range a.outside {
		fmt.Fprintln(a.messages, "warning:", screen.Safe(file.Error()))
	}
}

// run makes the changes. A new selector is applied before the labels change, so that renaming a label
// stops nothing. Other apps are applied afterwards, so that their rollouts include the new hives.
func (a *application) run(ctx context.Context) error {
	if !a.Diff {
		if err := ship.Upload(ctx, a.client.Request, a.uploads, progress.NewPainter(a.messages)); err != nil {
			return cmdio.ExitWithCauses(cmdio.ExitCodeOf(err), cmdio.NothingChanged, err)
		}
	}
	a.applyApps(ctx, (*appPlan).changesSelector)
	if slices.ContainsFunc(a.apps, func(p *appPlan) bool { return p.err != nil }) { // new labels could stop that app
		a.apps = slices.DeleteFunc(a.apps, func(p *appPlan) bool { return !p.changesSelector() })
		fmt.Fprintln(a.messages, "A new selector could not be applied, so no hive and no other app was changed.")
		return a.finishApps(ctx)
	}
	errs := a.client.ForEachHive(ctx, len(a.plans), func(ctx context.Context, i int) error {
		p := a.plans[i]
		if p.body.DryRun || p.blocked != nil {
			return p.blocked
		}
		if len(p.Agents) > 0 {
			// If the user has confirmed, apply does not change a hive whose diff is no longer the same.
			if err := p.apply(ctx, a.client, a.confirmed); err != nil {
				return err
			}
		}
		return p.applyLabels(ctx, a.client)
	})
	var hiveErr error
	if a.totalHives > 0 {
		hiveErr = printResults(a.jsonOut, a.messages, a.client, a.totalHives, a.plans, errs)
	}
	a.applyApps(ctx, func(p *appPlan) bool { return !p.changesSelector() })
	appErr := a.finishApps(ctx)
	if hiveErr == nil || appErr == nil {
		return cmp.Or(hiveErr, appErr)
	}
	return cli.Exit(cmdio.MaxExitCode([]error{hiveErr, appErr}), errors.Join(hiveErr, appErr))
}

// planAll returns a plan for each hive in fleet. It fails if the diff of any hive cannot be
// computed, for example because its dry run is rejected. With readOnly, the diffs are computed
// locally instead of by dry-run requests.
func planAll(ctx context.Context, client *caller.Client, fleet manifest.Fleet, readOnly bool) (plans []*plan, err error) {
	if err := client.Connect(); err != nil {
		return nil, err
	}
	for _, hive := range slices.Sorted(maps.Keys(fleet)) {
		plans = append(plans, &plan{Hive: hive, body: fleet[hive].Body, readOnly: readOnly, labelsOnly: len(fleet[hive].Body.Agents) == 0 && len(fleet[hive].Labels) > 0})
	}
	errs := client.ForEachHive(ctx, len(plans), func(ctx context.Context, i int) error { return plans[i].compute(ctx, client) })
	if client.Denied.Err() != nil { // a permissions error is not caused by a file
		return nil, cmdio.ExitWithCauses(cli.Refused, cmdio.NothingChanged, context.Cause(client.Denied))
	}
	var rejections []error
	for i, err := range errs {
		if code := cmdio.ExitCodeOf(err); code == cli.Unavailable || code == cli.Interrupted { // not caused by a file
			return nil, cmdio.ExitWithCauses(code, cmdio.NothingChanged, err)
		} else if err != nil {
			// Place returns the position in the files that the error refers to.
			rejections = append(rejections, fmt.Errorf("%s: hive %s: %w", fleet[plans[i].Hive].Place(client.ErrorBody(err).Details), plans[i].Hive, err))
		}
	}
	if rejections != nil {
		return nil, cmdio.ExitWithCauses(cmdio.MaxExitCode(errs), cmdio.NothingChanged, rejections...)
	}
	if err := planLabels(ctx, client, fleet, plans); err != nil {
		return nil, cmdio.ExitWithCauses(cmdio.ExitCodeOf(err), cmdio.NothingChanged, err)
	}
	return plans, nil
}

// diffTable renders the planned changes, with a row for each changed state or config field.
func diffTable(s screen.Screen, plans []*plan) string {
	var rows [][]screen.Cell
	for _, p := range plans {
		if p.blocked != nil {
			reason := p.blocked.Error()
			if e, ok := errors.AsType[*wire.Error](p.blocked); ok {
				reason = e.Message
			}
			rows = append(rows, []screen.Cell{{Text: p.Hive}, {}, {Text: "skipped: " + reason, Tone: screen.Bad}})
			continue
		}
		for _, key := range slices.Sorted(maps.Keys(p.Labels)) {
			line := fmt.Sprintf("label %s %s → %s", key, cmp.Or(p.Labels[key].From, "(none)"), cmp.Or(p.Labels[key].To, "(none)"))
			rows = append(rows, []screen.Cell{{Text: p.Hive}, {}, {Text: line, Tone: screen.Warn}})
		}
		for _, name := range slices.Sorted(maps.Keys(p.Agents)) {
			change, tone := p.Agents[name], screen.Warn
			if change.To.State == wire.Destroyed {
				tone = screen.Bad
			} else if change.From == nil {
				tone = screen.Good
			}
			for _, line := range reply.Change(change, 0) { // 0: do not truncate values
				rows = append(rows, []screen.Cell{{Text: p.Hive}, {Text: name}, {Text: line, Tone: tone}})
			}
		}
	}
	return s.Table([]string{hiveID, "agent", "change"}, rows)
}

// printResults writes a line of JSON for each plan to jsonOut and a summary to messages. It returns
// an error if any plan failed. errs has one entry per plan. total is the number of hives in the
// files, including those without changes.
func printResults(jsonOut, messages io.Writer, client *caller.Client, total int, plans []*plan, errs []error) error {
	var failures []error
	changed, wouldChange := 0, 0
	for i, p := range plans {
		var line any = p
		switch {
		case errs[i] != nil:
			line, failures = caller.HiveError{Hive: p.Hive, ErrorBody: client.ErrorBody(errs[i])}, append(failures, fmt.Errorf("hive %s: %w", p.Hive, errs[i]))
		case p.Changed:
			changed++
		case p.body.DryRun:
			wouldChange++
		}
		text, err := caller.Encode(line)
		if err != nil {
			return fmt.Errorf("encode the result for hive %s: %w", p.Hive, err)
		}
		cmdio.PrintJSON(jsonOut, text)
	}
	printSummary(messages, hiveID, total, changed, wouldChange, len(failures))
	if failures != nil {
		return cmdio.ExitWithCauses(cmdio.MaxExitCode(errs), "run the command again to see the remaining changes", failures...)
	}
	return nil
}

// printSummary prints how many of the hives or apps, as noun says, have each outcome.
func printSummary(out io.Writer, noun string, total, changed, wouldChange, failed int) {
	var summary []string
	for i, n := range []int{changed, wouldChange, total - changed - wouldChange - failed, failed} {
		if n > 0 {
			summary = append(summary, fmt.Sprint(n, []string{" changed", " would change", " unchanged", " failed"}[i]))
		}
	}
	cmdio.PrintWrapped(out, "%s: %s.", screen.Count(total, noun), strings.Join(summary, ", "))
}
