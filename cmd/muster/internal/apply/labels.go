package apply

import (
	"cmp"
	"context"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/precheck"
	"muster/wire"
)

// This file plans and changes the labels of hives.

// searchFor returns a query whose result includes hives.
func searchFor(hives []string) wire.HiveSearch {
	if len(hives) == 1 {
		return wire.HiveSearch{Name: hives[0]}
	}
	return wire.HiveSearch{}
}

func setsLabels(fleet manifest.Fleet) bool {
	for _, hive := range fleet {
		if len(hive.Labels) > 0 {
			return true
		}
	}
	return false
}

// planLabels sets the label changes of plans. It sends no request unless a document sets labels.
func planLabels(ctx context.Context, client *caller.Client, fleet manifest.Fleet, plans []*plan) error {
	var hives []string
	for _, p := range plans {
		if len(fleet[p.Hive].Labels) > 0 {
			hives = append(hives, p.Hive)
		}
	}
	if hives == nil {
		return nil
	}
	stored, err := client.ReadLabels(ctx, searchFor(hives))
	if err != nil {
		return err
	}
	for _, p := range plans {
		p.Labels = map[string]precheck.LabelChange{}
		for key, value := range fleet[p.Hive].Labels {
			if change := (precheck.LabelChange{From: stored[p.Hive][key], To: *cmp.Or(value, new(""))}); change.From != change.To {
				p.Labels[key] = change
			}
		}
	}
	return nil
}

// applyLabels sends the plan's label changes.
func (p *plan) applyLabels(ctx context.Context, client *caller.Client) error {
	if len(p.Labels) == 0 {
		return nil
	}
	request := wire.Label{Labels: map[string]string{}}
	for key, change := range p.Labels {
		if change.To == "" {
			request.Remove = append(request.Remove, key)
		} else {
			request.Labels[key] = change.To
		}
	}
	var result wire.Labelled
	err := client.Request(ctx, wire.Subject(wire.Declare, "label", p.Hive), request, &result)
	p.Changed = p.Changed || result.Changed
	return err
}
