package apply

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/precheck"
	"muster/cmd/muster/screen"
	"muster/internal/agentconfig"
	"muster/wire"
)

// This file finds what `muster apply` would do to apps beyond what their own documents say: stopping them
// through labels, taking them from their owners, and sharing their services.

// guard sets a.stops and prints warnings. It returns the reasons to change nothing.
func (a *application) guard(ctx context.Context, warnings io.Writer, set manifest.Set) (refusals []error, err error) {
	r := a.relabelling()
	var stored []wire.AppStatus
	if r.MayStop() || len(a.editedApps()) > 0 || slices.ContainsFunc(a.apps, func(p *appPlan) bool { return p.wouldChange && serviceOf(p.To.Config) != "" }) {
		if stored, err = precheck.ReadApps(ctx, a.client); err != nil {
			return nil, err
		}
	}
	stored = slices.DeleteFunc(stored, func(s wire.AppStatus) bool {
		return slices.ContainsFunc(a.apps, func(p *appPlan) bool { return p.Removed && p.App == s.App })
	})
	if r.MayStop() {
		if a.stops, err = r.Stops(ctx, a.client, stored); err != nil {
			return nil, err
		}
	}
	for _, s := range a.stops {
		for _, p := range a.plans {
			if _, stops := slices.BinarySearch(s.Hives, p.Hive); stops {
				p.Stops = append(p.Stops, s.App)
			}
		}
		if a.isForeign(s.Owner) {
			refusals = append(refusals, a.errForeign(s.App, s.Owner, s.String()))
		} else if s.Whole && !a.Prune {
			refusals = append(refusals, precheck.ErrWholeApp(s))
		}
	}
	edited := a.editedApps()
	for _, s := range stored {
		effect := "the hives' documents change its agent on " + cmdio.AbbreviateList(edited[s.App])
		if edited[s.App] != nil && a.isForeign(s.Owner) {
			refusals = append(refusals, a.errForeign(s.App, s.Owner, effect))
		} else if edited[s.App] != nil {
			fmt.Fprintf(warnings, "muster: warning: app %s: %s, without a rollout\n", screen.Safe(s.App), effect)
		}
	}
	for _, p := range a.apps {
		if p.wouldChange && p.From != nil && p.From.Owner != "" && a.Owner == nil {
			fmt.Fprintf(warnings, "muster: warning: app %s belongs to the owner %s; with --owner, apply refuses to change the apps of others\n", screen.Safe(p.App), screen.Safe(p.From.Owner))
		}
	}
	for _, text := range sharedServices(a.apps, stored) {
		fmt.Fprintln(warnings, "muster: warning:", screen.Safe(text))
	}
	return append(a.ownerRefusals(set), refusals...), nil
}

// relabelling returns the changes of labels and selectors that the command would make.
func (a *application) relabelling() precheck.Relabelling {
	r := precheck.Relabelling{Changes: map[string]map[string]precheck.LabelChange{}, Selectors: map[string]map[string]string{}}
	for _, p := range a.plans {
		if !p.body.DryRun && p.blocked == nil {
			r.Changes[p.Hive] = p.Labels
		}
	}
	for _, p := range a.apps {
		r.Selectors[p.App] = p.To.Select
	}
	return r
}

// editedApps returns, for each app whose agents the hives' documents would change, those hives.
func (a *application) editedApps() map[string][]string {
	edited := map[string][]string{}
	for _, p := range a.plans {
		for name, change := range p.Agents {
			if _, isApps := agentconfig.StampOf(cmp.Or(change.From, &wire.Agent{}).Config); isApps && !p.body.DryRun && p.blocked == nil {
				edited[name] = append(edited[name], p.Hive)
			}
		}
	}
	return edited
}

// isForeign reports whether the command must leave the apps of owner alone.
func (c Apply) isForeign(owner string) bool {
	return c.Owner != nil && owner != "" && owner != *c.Owner && !c.IgnoreOwner
}

func (c Apply) errForeign(app, owner, effect string) error {
	return cli.Exit(cli.Conflict, fmt.Errorf("app %s belongs to the owner %s, not %s, and %s; if that is intended, add --ignore-owner", app, owner, *c.Owner, effect))
}

// ownerRefusals returns an error for each document that may be the copy of another app's, with the same name.
func (a *application) ownerRefusals(set manifest.Set) (refusals []error) {
	for _, p := range a.apps {
		var err error
		switch {
		case p.From == nil || a.Owner == nil || a.IgnoreOwner:
		case a.isForeign(p.From.Owner):
			err = fmt.Errorf("app %s belongs to the owner %s, not %s", p.App, p.From.Owner, *a.Owner)
		case p.From.Owner == "" && a.Prune && p.changesSelector() && p.Unselected > 0:
			err = fmt.Errorf("app %s has no owner yet, and --prune would stop it on %s", p.App, screen.Count(p.Unselected, hiveID))
		}
		if err != nil {
			err = fmt.Errorf("%s: %w; give this app another name or, to take that one over, add --ignore-owner", set.Apps[p.App].Place("app"), err)
			refusals = append(refusals, cli.Exit(cli.Conflict, err))
		}
	}
	return refusals
}

// sharedServices returns a warning for each service that a changed app would share with another app.
func sharedServices(plans []*appPlan, stored []wire.AppStatus) (warnings []string) {
	services, changed := map[string]string{}, map[string]bool{} // by app, and by service
	for _, s := range stored {
		if i := slices.IndexFunc(s.Versions, func(v wire.AppVersion) bool { return v.State == "new" || v.State == "good" }); i >= 0 {
			services[s.App] = serviceOf(s.Versions[i].Config)
		}
	}
	for _, p := range plans {
		if services[p.App] = serviceOf(p.To.Config); p.wouldChange && services[p.App] != "" {
			changed[services[p.App]] = true
		}
	}
	for _, service := range slices.Sorted(maps.Keys(changed)) {
		apps := slices.DeleteFunc(slices.Sorted(maps.Keys(services)), func(app string) bool { return services[app] != service })
		if len(apps) > 1 {
			warnings = append(warnings, fmt.Sprintf("the apps %s all register the service %s, so its clients reach any of them", cmdio.AbbreviateList(apps), service))
		}
	}
	return warnings
}

func serviceOf(config wire.Config) string {
	spec, _ := agentconfig.Parse(config) // app.plan has rejected an invalid config
	return spec.Service.Name
}
