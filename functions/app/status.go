package app

import (
	"cmp"
	"context"
	"math"
	"slices"

	"muster/functions/app/internal/machine"
	"muster/internal/fleet"
	"muster/internal/parallel"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/wire"
)

// This file serves the ops and the metric that describe apps. All of them fail, instead of describing
// old data, if a bucket cannot be read.

// maxPage keeps a page within one NATS message.
const maxPage = 200

func (f *function) status(ctx context.Context, r *runtime.Request[struct{}]) (any, error) {
	name := r.IDs[0]
	stored, err := f.records.View(ctx, name)
	if err != nil {
		return nil, err
	} else if !stored.Doc.Exists() {
		return nil, machine.NotFound(name)
	}
	cache := f.fleet()
	if err := cmp.Or(cache.sync(ctx), f.catalog.Sync(ctx)); err != nil {
		return nil, err
	}
	return f.describe(ctx, cache, name, stored.Doc), nil
}

func (f *function) describe(ctx context.Context, cache *fleetCache, name string, a *machine.App) wire.AppStatus {
	var rollouts map[string]wire.RolloutStatus
	if a.Rollout != nil {
		rollouts, _ = f.readRollouts(ctx, []string{a.Rollout.Name}) // the reconcile loop records a failure as the app's problem
	}
	return machine.Status(a, cache.observe(name, a.Select, rollouts, f.catalog.latestRestore(), f.now()))
}

func (f *function) list(ctx context.Context, r *runtime.Request[wire.Page]) (any, error) {
	limit, err := runtime.CheckPage(r.Body, 1)
	if err != nil {
		return nil, err
	}
	return f.page(ctx, r.Body.After, min(limit, maxPage))
}

func (f *function) page(ctx context.Context, after string, limit int) (page wire.Apps, err error) {
	if err := f.catalog.Sync(ctx); err != nil {
		return page, err
	}
	apps := slices.DeleteFunc(f.catalog.entries(), func(e entry) bool { return e.name <= after })
	if len(apps) == 0 {
		return page, nil
	} else if len(apps) > limit {
		apps, page.Next = apps[:limit], apps[limit-1].name
	}
	cache := f.fleet()
	if err := cache.sync(ctx); err != nil {
		return page, err
	}
	page.Apps = make([]wire.AppLine, len(apps))
	return page, parallel.ForEach(len(apps), maxConcurrentApps, func(i int) error {
		page.Apps[i] = wire.AppLine{App: apps[i].name, State: wire.AppUnreadable, Message: "inspect it with: nats kv get " + wire.BucketApps + " " + apps[i].name}
		if apps[i].app != nil {
			page.Apps[i] = f.describe(ctx, cache, apps[i].name, apps[i].app).AppLine
		}
		return nil
	})
}

// states lists the states of an app, sorted.
var states = []string{
	wire.AppDegraded, wire.AppFailed, wire.AppHealthy, wire.AppPaused, wire.AppRemoving, wire.AppRollingBack, wire.AppUnreadable, wire.AppUpdating, wire.AppWaiting,
}

// summarize builds the section "apps" of `muster status`. An app that has lost its hives comes first,
// because the apps that are down may be failing for lack of it.
func summarize(ctx context.Context, call spec.AskOp) (sum spec.Summary, err error) {
	rank := map[string]int{}
	for query := (wire.Page{}); ; {
		var page wire.Apps
		if err := call(ctx, "list", query, &page); err != nil {
			return sum, err
		}
		for _, a := range page.Apps {
			finding := spec.Finding{Name: a.App, Detail: a.Message, More: "muster app status " + a.App}
			if finding.State, finding.Grade = fleet.GradeApp(a); finding.State == wire.AppHealthy && finding.Grade != spec.Healthy {
				finding.State = "healthy with exceptions"
			}
			switch sum.Add(finding); {
			case a.Silent > 0 && a.Serving == 0:
				rank[a.App] = 3
			case a.Down:
				rank[a.App] = 2
			case a.Silent > 0:
				rank[a.App] = 1
			}
		}
		if query.After = page.Next; query.After == "" {
			slices.SortStableFunc(sum.Findings, func(a, b spec.Finding) int { return rank[b.Name] - rank[a.Name] })
			return sum, nil
		}
	}
}

func (f *function) stateGauge() spec.Gauge {
	return spec.Gauge{
		Name: "muster_apps", Help: "Number of apps, by state.", Label: "state", Values: states,
		Count: func(ctx context.Context) (map[string]int, error) {
			page, err := f.page(ctx, "", math.MaxInt)
			counts := map[string]int{}
			for _, a := range page.Apps {
				if a.Down && (a.State == wire.AppUpdating || a.State == wire.AppRollingBack) { // alerts ignore these states
					a.State = wire.AppDegraded
				}
				counts[a.State]++
			}
			return counts, err
		},
	}
}
