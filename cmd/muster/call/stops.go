package call

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"muster/cmd/muster/cli"
	"muster/wire"
)

// This file predicts which apps a change of labels stops. No health gate applies to such a stop, so
// `muster apply` and `muster declare label` name it, and refuse to stop a whole app without --prune.

// appStop is the effect of a change of labels on one app.
type appStop struct {
	app, owner string
	hives      []string // on which the agent is set offline
	whole      bool     // no instance is left or, if one of those that stop is healthy, no healthy one
}

func (s appStop) String() string {
	text := "the new labels set the agent offline on " + abbreviateList(s.hives)
	if s.whole {
		text += ", which stops the whole app"
	}
	return text
}

// relabelling is a change of the labels of some hives.
type relabelling struct {
	changes map[string]map[string]labelChange // by hive and key
	// selectors holds the new selectors of the apps that change along with the labels.
	selectors map[string]map[string]string
}

// mayStop reports whether any label loses its value. Adding a label stops nothing.
func (r relabelling) mayStop() bool {
	for _, changes := range r.changes {
		for _, change := range changes {
			if change.From != "" {
				return true
			}
		}
	}
	return false
}

// split divides the hives on which an app may be running into those that it would have to leave, and
// the others. labels holds the current labels of all hives.
func (r relabelling) split(app wire.AppStatus, labels map[string]map[string]string) (leaves, stays []string) {
	// An app keeps running on the hives of its former selectors, which its current one may now join.
	selectors := append([]map[string]string{app.Select, r.selectors[app.App]}, app.FormerSelects...)
	for _, hive := range slices.Sorted(maps.Keys(labels)) {
		after := map[string]string{}
		maps.Copy(after, labels[hive])
		for key, change := range r.changes[hive] {
			after[key] = change.To
		}
		switch {
		case !matchesAny(selectors, labels[hive]):
		case matchesAny(selectors, after):
			stays = append(stays, hive)
		default:
			leaves = append(leaves, hive)
		}
	}
	return leaves, stays
}

func matchesAny(selectors []map[string]string, labels map[string]string) bool {
	return slices.ContainsFunc(selectors, func(selector map[string]string) bool {
		for key, value := range selector {
			if labels[key] != value {
				return false
			}
		}
		return len(selector) > 0
	})
}

// stops returns the effect on each of apps that would lose an instance.
func (r relabelling) stops(ctx context.Context, client *caller, apps []wire.AppStatus) (stops []appStop, err error) {
	if len(apps) == 0 {
		return nil, nil
	}
	labels, err := readLabels(ctx, client, wire.HiveSearch{})
	if err != nil {
		return nil, err
	}
	for _, app := range apps {
		leaves, stays := r.split(app, labels)
		instances, err := readInstances(ctx, client, app.App, leaves)
		if err != nil {
			return nil, err
		}
		stop, best := appStop{app: app.App, owner: app.Owner, whole: true}, noInstance
		for i, state := range instances {
			if best = max(best, state); state != noInstance {
				stop.hives = append(stop.hives, leaves[i])
			}
		}
		if stop.hives == nil {
			continue
		}
		for hives := range slices.Chunk(stays, maxInFlight) {
			if instances, err = readInstances(ctx, client, app.App, hives); err != nil {
				return nil, err
			}
			if stop.whole = slices.Max(instances) < best; !stop.whole {
				break
			}
		}
		stops = append(stops, stop)
	}
	return stops, nil
}

// instance is the state of an app's agent on a hive. A greater value is better.
type instance int

const (
	noInstance instance = iota
	declaredInstance
	healthyInstance
)

func readInstances(ctx context.Context, client *caller, app string, hives []string) ([]instance, error) {
	instances := make([]instance, len(hives))
	errs := client.forEachHive(ctx, len(hives), func(ctx context.Context, i int) error {
		status, _, err := hiveStatus(ctx, client, hives[i])
		switch agent := status.Agents[app]; {
		case hasCode(err, wire.CorruptRecord): // an app changes no such hive
			return nil
		case agent.Wanted == wire.Up && agent.InSync:
			instances[i] = healthyInstance
		case agent.Wanted == wire.Up, agent.Wanted == wire.Paused:
			instances[i] = declaredInstance
		}
		return err
	})
	return instances, cmp.Or(errs...)
}

// readApps returns the status of every readable app that is not being removed. It returns none if
// the installation or the user predates apps.
func readApps(ctx context.Context, client *caller) ([]wire.AppStatus, error) {
	client = client.fork()
	defer client.close()
	lines, err := listApps(ctx, client)
	_, isAbsent := errors.AsType[noRespondersError](err)
	if isAbsent || client.denied.Err() != nil || err != nil && client.errorBody(err).Details["reason"] == wire.PermissionDenied {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	apps := make([]wire.AppStatus, len(lines))
	errs := client.forEachHive(ctx, len(lines), func(ctx context.Context, i int) error {
		err := client.request(ctx, wire.Subject(wire.App, "status", lines[i].App), nil, &apps[i])
		if hasCode(err, wire.AppNotFound) || hasCode(err, wire.CorruptRecord) {
			return nil
		}
		return err
	})
	return slices.DeleteFunc(apps, func(a wire.AppStatus) bool { return a.App == "" || a.Removed }), cmp.Or(errs...)
}

func listApps(ctx context.Context, client *caller) (apps []wire.AppLine, err error) {
	for query := (wire.Page{}); ; {
		var page wire.Apps
		if err := client.request(ctx, wire.Subject(wire.App, "list"), query, &page); err != nil {
			return nil, err
		}
		if apps, query.After = append(apps, page.Apps...), page.Next; query.After == "" {
			return apps, nil
		}
	}
}

// errWholeApp is the refusal to stop all instances of an app.
func errWholeApp(s appStop) error {
	return cli.Exit(cli.Refused, fmt.Errorf("app %s: %v; correct the labels or, to stop the app, add --prune", s.app, s))
}
