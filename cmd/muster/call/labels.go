package call

import (
	"cmp"
	"context"
	"errors"
	"time"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/cli"
	"muster/internal/ctxtime"
	"muster/wire"
)

// This file reads and changes the labels of hives.

// labelChange holds a label's value before and after a change. "" means that the label is not set.
type labelChange struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// readLabels returns the labels of the hives that match query, by hive.
func readLabels(ctx context.Context, client *caller, query wire.HiveSearch) (map[string]map[string]string, error) {
	stored, deadline := map[string]map[string]string{}, time.Now().Add(client.timeout)
	for query.Limit = wire.PageMax; ; {
		var page wire.HivesFound
		if err := client.request(ctx, wire.Subject(wire.Declare, "search"), query, &page); err != nil {
			return nil, err
		}
		if page.Stale { // as while JetStream replaces a leader
			if time.Until(deadline) < retryMax || !ctxtime.Sleep(ctx, retryMax) {
				return nil, cli.Exit(cli.Unavailable, errors.New("the hives' current labels cannot be read; see muster status"))
			}
			continue
		}
		for _, h := range page.Hives {
			stored[h.Hive] = h.Labels
		}
		if query.After = page.Next; query.After == "" {
			return stored, nil
		}
	}
}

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
func planLabels(ctx context.Context, client *caller, fleet manifest.Fleet, plans []*plan) error {
	var hives []string
	for _, p := range plans {
		if len(fleet[p.Hive].Labels) > 0 {
			hives = append(hives, p.Hive)
		}
	}
	if hives == nil {
		return nil
	}
	stored, err := readLabels(ctx, client, searchFor(hives))
	if err != nil {
		return err
	}
	for _, p := range plans {
		p.Labels = map[string]labelChange{}
		for key, value := range fleet[p.Hive].Labels {
			if change := (labelChange{stored[p.Hive][key], *cmp.Or(value, new(""))}); change.From != change.To {
				p.Labels[key] = change
			}
		}
	}
	return nil
}

// applyLabels sends the plan's label changes.
func (p *plan) applyLabels(ctx context.Context, client *caller) error {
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
	err := client.request(ctx, wire.Subject(wire.Declare, "label", p.Hive), request, &result)
	p.Changed = p.Changed || result.Changed
	return err
}
