package precheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/wire"
)

// This file predicts which apps a change of labels stops. No health gate applies to such a stop, so
// `muster apply` and `muster declare label` name it, and refuse to stop a whole app without --prune.

// AppStop is the effect of a change of labels on one app.
type AppStop struct {
	App, Owner string
	Hives      []string // on which the agent is set offline
	Whole      bool     // no instance is left or, if one of those that stop is healthy, no healthy one
	Moves      bool     // a hive that max_hives holds back takes over
}

func (s AppStop) String() string {
	text := "the new labels set the agent offline on " + cmdio.AbbreviateList(s.Hives)
	if s.Moves {
		text += ", after which a hive that is held back starts the app, without the data"
	} else if s.Whole {
		text += ", which stops the whole app"
	}
	return text
}

// LabelChange holds a label's value before and after a change. "" means that the label is not set.
type LabelChange struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// Relabelling is a change of the labels of some hives.
type Relabelling struct {
	Changes map[string]map[string]LabelChange // by hive and key
	// Selectors holds the new selectors of the apps that change along with the labels.
	Selectors map[string]map[string]string
	Drain     string // a hive that leaves all apps
}

// MayStop reports whether any label loses its value. Adding a label stops nothing.
func (r Relabelling) MayStop() bool {
	for _, changes := range r.Changes {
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
func (r Relabelling) split(app wire.AppStatus, labels map[string]map[string]string) (leaves, stays []string) {
	// An app keeps running on the hives of its former selectors, which its current one may now join.
	selectors := append([]map[string]string{app.Select, r.Selectors[app.App]}, app.FormerSelects...)
	for _, hive := range slices.Sorted(maps.Keys(labels)) {
		after := map[string]string{}
		maps.Copy(after, labels[hive])
		for key, change := range r.Changes[hive] {
			after[key] = change.To
		}
		switch {
		case !matchesAny(selectors, labels[hive]):
		case matchesAny(selectors, after) && hive != r.Drain:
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

// Stops returns the effect on each of apps that would lose an instance.
func (r Relabelling) Stops(ctx context.Context, client *caller.Client, apps []wire.AppStatus) (stops []AppStop, err error) {
	if len(apps) == 0 {
		return nil, nil
	}
	labels, err := client.ReadLabels(ctx, wire.HiveSearch{})
	if err != nil {
		return nil, err
	}
	for _, app := range apps {
		leaves, stays := r.split(app, labels)
		instances, err := readInstances(ctx, client, app.App, leaves)
		if err != nil {
			return nil, err
		}
		stop, best := AppStop{App: app.App, Owner: app.Owner, Whole: true, Moves: app.Counts[wire.AppHiveHeldBack] > 0}, noInstance
		for i, state := range instances {
			if best = max(best, state); state != noInstance {
				stop.Hives = append(stop.Hives, leaves[i])
			}
		}
		if stop.Hives == nil {
			continue
		}
		for hives := range slices.Chunk(stays, caller.MaxInFlight) {
			if instances, err = readInstances(ctx, client, app.App, hives); err != nil {
				return nil, err
			}
			if stop.Whole = slices.Max(instances) < best; !stop.Whole {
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

func readInstances(ctx context.Context, client *caller.Client, app string, hives []string) ([]instance, error) {
	instances := make([]instance, len(hives))
	errs := client.ForEachHive(ctx, len(hives), func(ctx context.Context, i int) error {
		status, _, err := client.HiveStatus(ctx, hives[i])
		switch agent := status.Agents[app]; {
		case caller.HasCode(err, wire.CorruptRecord): // an app changes no such hive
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

// ReadApps returns the status of every readable app that is not being removed. It returns none if
// the installation or the user predates apps.
func ReadApps(ctx context.Context, client *caller.Client) ([]wire.AppStatus, error) {
	client = client.Fork()
	defer client.Close()
	lines, err := client.ListApps(ctx)
	_, isAbsent := errors.AsType[caller.NoRespondersError](err)
	if isAbsent || client.Denied.Err() != nil || err != nil && client.ErrorBody(err).Details["reason"] == wire.PermissionDenied {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	apps := make([]wire.AppStatus, len(lines))
	errs := client.ForEachHive(ctx, len(lines), func(ctx context.Context, i int) error {
		err := client.Request(ctx, wire.Subject(wire.App, "status", lines[i].App), nil, &apps[i])
		if caller.HasCode(err, wire.AppNotFound) || caller.HasCode(err, wire.CorruptRecord) {
			return nil
		}
		return err
	})
	return slices.DeleteFunc(apps, func(a wire.AppStatus) bool { return a.App == "" || a.Removed }), cmp.Or(errs...)
}

// ErrWholeApp is the refusal to stop all instances of an app.
func ErrWholeApp(s AppStop) error {
	intent := "stop the app"
	if s.Moves {
		intent = "move the app after you have drained the old hive and copied its data"
	}
	return cli.Exit(cli.Refused, fmt.Errorf("app %s: %v; correct the labels or, to %s, add --prune", s.App, s, intent))
}
