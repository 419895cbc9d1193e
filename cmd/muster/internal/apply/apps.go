package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/call/reply"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/precheck"
	"muster/cmd/muster/internal/ship"
	"muster/cmd/muster/screen"
	"muster/wire"
)

// appPlan is the change that `muster apply` makes to one app. The exported fields form the line of
// JSON that the command prints for it. Changed is whether the command has changed the app.
type appPlan struct {
	wire.AppPlan
	Removed bool `json:"removed,omitzero"` // --prune removes the app

	body        wire.AppApply
	wouldChange bool
	relabels    bool  // the command also changes labels, so the plan's counts of hives may be wrong
	err         error // of the request that makes the change
}

func (p *appPlan) differs() bool { return p.wouldChange || p.Removed }

func (p *appPlan) changesSelector() bool {
	return p.From != nil && !maps.Equal(p.From.Select, p.To.Select)
}

// planApps returns a plan for each app in the files, and for each app that --prune removes.
// changesLabels means that the command also changes labels, so a selector may match more than it does now.
func (c Apply) planApps(ctx context.Context, client *caller.Client, set manifest.Set, changesLabels bool) (plans []*appPlan, err error) {
	var rejections []error
	prune := c.Prune && c.Owner != nil
	for _, name := range slices.Sorted(maps.Keys(set.Apps)) {
		app := set.Apps[name]
		p := &appPlan{body: app.Body, relabels: changesLabels}
		p.body.Owner, p.body.Prune = *cmp.Or(c.Owner, new("")), prune
		err := client.Request(ctx, wire.Subject(wire.App, "plan", name), p.body, &p.AppPlan)
		if err == nil && p.changesSelector() && p.Hives+p.HeldBack == 0 && p.Unselected > 0 && !changesLabels {
			err = cli.Exit(cli.Refused, wire.Invalid("select", "select matches no hive, but the app runs on %d; check the labels with muster declare search", p.Unselected))
		}
		if e, isReply := errors.AsType[*wire.Error](err); isReply && cmdio.ExitCodeOf(err) != cli.Unavailable {
			field, _ := e.Details["field"].(string)
			rejections = append(rejections, cli.Exit(cmdio.ExitCodeOf(err), fmt.Errorf("%s: app %s: %s", app.Place(field), name, e.Message)))
		} else if err != nil { // not caused by a file
			return nil, cmdio.ExitWithCauses(cmdio.ExitCodeOf(err), cmdio.NothingChanged, err)
		}
		p.wouldChange, p.Changed = p.Changed, false
		plans = append(plans, p)
	}
	if rejections != nil {
		return nil, cmdio.ExitWithCauses(cmdio.MaxExitCode(rejections), cmdio.NothingChanged, rejections...)
	}
	if !prune {
		return plans, nil
	}
	stored, err := client.ListApps(ctx)
	if err != nil {
		return nil, cmdio.ExitWithCauses(cmdio.ExitCodeOf(err), cmdio.NothingChanged, err)
	}
	for _, a := range stored {
		if a.Owner == *c.Owner && set.Apps[a.App] == nil {
			plans = append(plans, &appPlan{AppPlan: wire.AppPlan{AppChanged: wire.AppChanged{App: a.App}, Hives: a.Hives}, Removed: true})
		}
	}
	return plans, nil
}

// appTable renders the planned changes of apps, or with onlyStops those that stop or replace agents. It returns ""
// if there are none.
func appTable(s screen.Screen, plans []*appPlan, stops []precheck.AppStop, onlyStops bool) string {
	var rows [][]screen.Cell
	for _, p := range plans {
		add := func(tone screen.Tone, format string, args ...any) {
			if !onlyStops || tone == screen.Bad {
				rows = append(rows, []screen.Cell{{Text: p.App}, {Text: fmt.Sprintf(format, args...), Tone: tone}})
			}
		}
		if p.Removed {
			add(screen.Bad, "remove the app, and set its agent offline on %s", screen.Count(p.Hives, hiveID))
		} else if p.wouldChange {
			p.describe(add)
		}
	}
	for _, stop := range stops {
		rows = append(rows, []screen.Cell{{Text: stop.App}, {Text: stop.String(), Tone: screen.Bad}})
	}
	if rows == nil {
		return ""
	}
	return s.Table([]string{"app", "change"}, rows)
}

// maxValueWidth abbreviates digests and long texts in a diff.
const maxValueWidth = 100

func (p *appPlan) describe(add func(tone screen.Tone, format string, args ...any)) {
	tone := screen.Warn
	if p.From == nil {
		tone = screen.Good
	}
	selected := screen.Count(p.Hives, hiveID)
	if p.relabels {
		selected = "the selected hives"
	}
	if p.Releases {
		add(tone, "run the release command of version %d on one hive", p.Version)
	}
	switch {
	case p.NewVersion:
		add(tone, "roll out version %d to %s", p.Version, selected)
	case !p.changesSelector():
		add(tone, "run version %d on %s", p.Version, selected)
	}
	if p.HeldBack > 0 {
		add(screen.Warn, "max_hives holds back %s", screen.Count(p.HeldBack, hiveID))
	}
	if p.changesSelector() && p.Starts > 0 {
		add(tone, "start the agent on %s", screen.Count(p.Starts, "more hive"))
	}
	if p.Replaces > 0 {
		add(screen.Bad, "replace the config that was set by hand on %s", screen.Count(p.Replaces, hiveID))
	}
	for _, line := range reply.AppChange(p.From, p.To, maxValueWidth) {
		add(tone, "%s", line)
	}
	hives := strings.Join(p.UnselectedHives, ", ")
	if more := p.Unselected - len(p.UnselectedHives); more > 0 {
		hives += fmt.Sprintf(" and %d more", more)
	}
	if p.Unselected > 0 && p.To.Prune {
		add(screen.Bad, "once the selected hives are healthy, set the agent offline on %s", hives)
	} else if p.Unselected > 0 {
		add(screen.Warn, "no longer selected, but keeps running until --prune: %s", hives)
	}
}

// applyApps sends the changes of the apps for which include is true.
func (a *application) applyApps(ctx context.Context, include func(*appPlan) bool) {
	for _, p := range a.apps {
		switch {
		case a.Diff || !p.differs() || !include(p):
		case p.Removed:
			p.err = a.client.Request(ctx, wire.Subject(wire.App, "remove", p.App), wire.AppRemove{Owner: *a.Owner}, &p.AppChanged)
		default:
			if a.confirmed {
				p.err = p.checkUnchanged(ctx, a.client)
			}
			if p.err == nil {
				p.err = a.client.Request(ctx, wire.Subject(wire.App, "apply", p.App), p.body, &p.AppChanged)
			}
		}
	}
}

// checkUnchanged fails if another user has changed the app since its plan was shown.
func (p *appPlan) checkUnchanged(ctx context.Context, client *caller.Client) error {
	var now wire.AppPlan
	if err := client.Request(ctx, wire.Subject(wire.App, "plan", p.App), p.body, &now); err != nil {
		return err
	}
	if now.Version != p.Version || !reflect.DeepEqual(now.From, p.From) {
		return cli.Exit(cli.Conflict, wire.Errorf(wire.AppState, "the app has changed since its diff was shown; run the command again"))
	}
	return nil
}

// finishApps prints the results of the requests, and follows the apps until they have settled.
func (a *application) finishApps(ctx context.Context) error {
	if len(a.apps) == 0 {
		return nil
	}
	var failures []error
	differing := 0
	for _, p := range a.apps {
		var line any = p
		switch {
		case p.err != nil:
			line, failures = appError{p.App, a.client.ErrorBody(p.err)}, append(failures, fmt.Errorf("app %s: %w", p.App, p.err))
		case !p.differs():
			continue
		default:
			differing++
		}
		text, err := caller.Encode(line)
		if err != nil {
			return fmt.Errorf("encode the result for app %s: %w", p.App, err)
		}
		cmdio.PrintJSON(a.jsonOut, text)
	}
	if a.Diff {
		printSummary(a.messages, "app", len(a.apps), 0, differing, 0)
		return nil
	}
	printSummary(a.messages, "app", len(a.apps), differing, 0, len(failures))
	for _, p := range a.apps {
		if p.err == nil && !a.Detach && ctx.Err() == nil {
			follower := ship.Follower{Request: a.client.Request, Out: a.messages, App: p.App, Version: p.Version, Removed: p.Removed}
			if err := follower.Run(ctx); err != nil {
				failures = append(failures, err)
			}
		}
	}
	if failures == nil {
		return nil
	}
	return cli.Exit(cmdio.MaxExitCode(failures), errors.Join(failures...))
}

// appError is the line of JSON for an app whose request failed.
type appError struct {
	App string `json:"app"`
	wire.ErrorBody
}
