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

// Apply is the command `muster apply`. It reads the desired state of hives (hosts) and their agents
// (workloads) from files, shows how that differs from the stored state, and sends one declare.apply
// request for each hive that differs.
type Apply struct {
	File             rawValues     `short:"f" required:"" placeholder:"PATH" help:"A directory of YAML and JSON files, a single file, or - for standard input. Can be repeated."`
	Diff             bool          `aliases:"dry-run" help:"Show the changes without applying them (alias: --dry-run). The reader role may use this."`
	Yes              bool          `short:"y" help:"Do not ask for confirmation."`
	Output           outputFormat  `short:"o" placeholder:"table|json" help:"Output format. The default is a table on a terminal, and in a pipe a line of JSON for each hive that differs."`
	Timeout          time.Duration `default:"4s" help:"Deadline for each request, at most 60s."`
	connection.Flags `group:"Connection:"`
}

// Help returns the long description for `muster apply --help`.
func (Apply) Help() string {
	return `Each document names a hive and some or all of its agents:

    hive: h1
    agents:
      web: {state: up, config: {command: [./web]}}

The command shows the changes, asks for confirmation on a terminal, and updates each hive in one revision. If any file has an error, nothing is changed. Hives and agents that the files omit stay as they are. For example:

    muster apply -f fleet/ --diff`
}

// Run computes a plan (the difference and the request that applies it) for each hive, asks for
// confirmation if the command is interactive, and applies the plans.
func (c Apply) Run(ctx context.Context, std cli.Streams) error {
	client, err := newCaller(c.Flags, c.Timeout, nil) // nil: no idempotency key
	if err != nil {
		return err
	}
	defer client.close()
	fleet, err := c.readFiles(ctx, std.In)
	if err != nil {
		return client.reportUnsent(ctx, io.Discard, err) // Discard: print no JSON error reply
	}
	plans, err := planAll(ctx, client, fleet, false) // false: send dry-run requests to get the diffs
	// client.denied is a context that is cancelled when NATS denies a request for lack of
	// permission, after which the client sends nothing more. Read-only users may not send dry-run
	// requests, so read the stored state with a new client and compute the diffs locally.
	if c.Diff && client.denied.Err() != nil {
		if client, err = newCaller(c.Flags, c.Timeout, nil); err != nil {
			return err
		}
		defer client.close()
		plans, err = planAll(ctx, client, fleet, true)
	}
	if err != nil {
		return err
	}
	printWarnings(std.Err, fleet, plans)
	plans = slices.DeleteFunc(plans, func(p *plan) bool { return len(p.Agents) == 0 }) // drop the hives without changes
	numToApply := 0
	for _, p := range plans {
		// A file can also ask for a dry run. p.blocked is the reason to skip the hive, if any.
		if p.body.DryRun = p.body.DryRun || c.Diff; !p.body.DryRun && p.blocked == nil {
			numToApply++
		}
	}
	useTable, messages := c.Output.useTable(std.Out), std.Err
	prompt := numToApply > 0 && !c.Yes && std.Attended() // Attended: stdin or stdout is a terminal
	if useTable {
		messages = std.Out
	}
	if (useTable || prompt) && len(plans) > 0 {
		fmt.Fprintln(messages, diffTable(screen.Of(messages), plans))
	}
	if prompt {
		// hiveID is the constant "hive", so the prompt reads "Change 3 hives?".
		if err := std.Confirm(ctx, fmt.Sprintf("Change %s?", screen.Count(numToApply, hiveID))); err != nil {
			return err
		}
	}
	errs := client.forEachHive(ctx, len(plans), func(ctx context.Context, i int) error {
		if plans[i].body.DryRun || plans[i].blocked != nil {
			return plans[i].blocked
		}
		// If prompt is true, apply does not change a hive whose diff is no longer the one that the
		// user confirmed.
		return plans[i].apply(ctx, client, prompt)
	})
	if useTable {
		std.Out = io.Discard // the table replaces the lines of JSON
	}
	return printResults(std.Out, messages, client, len(fleet), plans, errs)
}

// readFiles reads all files given with -f. It reports the validation errors of all files together.
func (c Apply) readFiles(ctx context.Context, stdin io.Reader) (_ manifest.Fleet, err error) {
	fleet := manifest.Fleet{}
	var fileErrs []error
	for _, path := range c.File.values {
		files := []string{path}
		if path == "" {
			return nil, usageErrorf("-f is empty; check for an unset shell variable")
		} else if path != "-" {
			if files, err = manifest.Find(path); err != nil {
				return nil, exitWithCauses(cli.Usage, nothingChanged, err)
			}
		}
		for _, file := range files {
			text, err := readUpTo(ctx, file, stdin, manifest.MaxFile)
			if err != nil {
				return nil, exitWithCauses(cli.Usage, nothingChanged, err)
			}
			fileErrs = append(fileErrs, fleet.Add(displayFileName(file), text)...)
		}
	}
	if fileErrs != nil {
		return nil, exitWithCauses(cli.Refused, nothingChanged, fileErrs...)
	}
	if len(fleet) == 0 {
		return nil, usageErrorf("no documents found in %s; in a directory, only .yaml, .yml and .json files are read", strings.Join(c.File.values, ", "))
	}
	return fleet, nil
}

// planAll returns a plan for each hive in fleet. It fails if the diff of any hive cannot be
// computed, for example because its dry run is rejected. With readOnly, the diffs are computed
// locally instead of by dry-run requests.
func planAll(ctx context.Context, client *caller, fleet manifest.Fleet, readOnly bool) (plans []*plan, err error) {
	if err := client.connect(); err != nil {
		return nil, err
	}
	for _, hive := range slices.Sorted(maps.Keys(fleet)) {
		plans = append(plans, &plan{Hive: hive, body: fleet[hive].Body, readOnly: readOnly})
	}
	errs := client.forEachHive(ctx, len(plans), func(ctx context.Context, i int) error { return plans[i].compute(ctx, client) })
	if client.denied.Err() != nil { // a permissions error is not caused by a file
		return nil, exitWithCauses(cli.Refused, nothingChanged, context.Cause(client.denied))
	}
	var rejections []error
	for i, err := range errs {
		if code := exitCodeOf(err); code == cli.Unavailable || code == cli.Interrupted { // not caused by a file
			return nil, exitWithCauses(code, nothingChanged, err)
		} else if err != nil {
			// Place returns the position in the files that the error refers to.
			rejections = append(rejections, fmt.Errorf("%s: hive %s: %w", fleet[plans[i].Hive].Place(client.errorBody(err).Details), plans[i].Hive, err))
		}
	}
	if rejections != nil {
		return nil, exitWithCauses(maxExitCode(errs), nothingChanged, rejections...)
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
func printResults(jsonOut, messages io.Writer, client *caller, total int, plans []*plan, errs []error) error {
	var failures []error
	changed, wouldChange := 0, 0
	for i, p := range plans {
		var line any = p
		switch {
		case errs[i] != nil:
			line, failures = hiveError{p.Hive, client.errorBody(errs[i])}, append(failures, fmt.Errorf("hive %s: %w", p.Hive, errs[i]))
		case p.Changed:
			changed++
		case p.body.DryRun:
			wouldChange++
		}
		text, err := encode(line)
		if err != nil {
			return fmt.Errorf("encode the result for hive %s: %w", p.Hive, err)
		}
		printJSON(jsonOut, text)
	}
	var summary []string
	for i, n := range []int{changed, wouldChange, total - changed - wouldChange - len(failures), len(failures)} {
		if n > 0 {
			summary = append(summary, fmt.Sprint(n, []string{" changed", " would change", " unchanged", " failed"}[i]))
		}
	}
	printWrapped(messages, "%s: %s.", screen.Count(total, hiveID), strings.Join(summary, ", "))
	if failures != nil {
		return exitWithCauses(maxExitCode(errs), "run the command again to see the remaining changes", failures...)
	}
	return nil
}

const nothingChanged = "nothing was changed"

// exitWithCauses returns an error with the given exit code. Its message is headline followed by an
// indented list of causes.
func exitWithCauses(code int, headline string, causes ...error) error {
	const maxShown = 50
	lines := []string{headline + ":"}
	for _, cause := range causes[:min(len(causes), maxShown)] {
		lines = append(lines, screen.Safe(cause.Error()))
	}
	if len(causes) > maxShown {
		lines = append(lines, fmt.Sprintf("and %d more", len(causes)-maxShown))
	}
	return cli.Exit(code, errors.New(strings.Join(lines, "\n  ")))
}
