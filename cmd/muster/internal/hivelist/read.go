package hivelist

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"muster/cmd/muster/internal/caller"
	"muster/wire"
)

// listing is the command's JSON output.
type listing struct {
	Hives   []hive `json:"hives"`            // by name
	Warning string `json:"warning,omitzero"` // what an older installation could not tell
}

// hive is [wire.HiveFound], except that Labels is nil if they are unknown, and State may be unknown.
type hive struct {
	Hive       string            `json:"hive"`
	State      string            `json:"state"`
	Agents     int               `json:"agents"`
	Labels     map[string]string `json:"labels,omitzero"`
	Error      string            `json:"error"`
	Since      time.Time         `json:"since,omitzero"`
	LastReport time.Time         `json:"last_report,omitzero"`
	Version    string            `json:"version,omitzero"`

	LabelsUnreadable bool `json:"labels_unreadable,omitzero"`
	Drained          bool `json:"drained,omitzero"`
}

const unknown = "unknown"

func (h hive) fromOlderReplica() bool { return h.Since.IsZero() && h.LastReport.IsZero() }

// read returns the hives that have all labels of selector.
func read(ctx context.Context, client *caller.Client, selector map[string]string) (listing, error) {
	search := client.Fork() // an older NATS user may not search
	defer search.Close()
	found, err := search.SearchHives(ctx, wire.HiveSearch{Select: selector})
	if _, isAbsent := errors.AsType[caller.NoRespondersError](err); isAbsent || search.Denied.Err() != nil {
		return readWithoutSearch(ctx, client, selector)
	} else if err != nil {
		return listing{}, err
	}
	list := listing{Hives: make([]hive, len(found))}
	for i, h := range found {
		if list.Hives[i] = hive(h); h.LabelsUnreadable {
			list.Hives[i].Labels = nil
		}
	}
	if !slices.ContainsFunc(list.Hives, hive.fromOlderReplica) {
		return list, nil
	}
	list.Warning = "a replica of an older release replied, so versions and the times of reports are unknown"
	problems, err := readProblems(ctx, client, selector)
	for i, h := range list.Hives {
		if line := problems.lines[h.Hive]; h.fromOlderReplica() && line.Why == h.State {
			list.Hives[i].Since = line.Since
		}
	}
	return list, err
}

// readWithoutSearch combines declare.list, which names the declared hives, with declare.fleet, which
// names those that are not in sync.
func readWithoutSearch(ctx context.Context, client *caller.Client, selector map[string]string) (listing, error) {
	declared, err := client.ListHives(ctx, selector)
	if err != nil {
		return listing{}, err
	}
	problems, err := readProblems(ctx, client, selector)
	if err != nil {
		return listing{}, err
	}
	list := listing{Warning: "the replicas or this NATS user predate declare.search, so labels and versions are unknown, and undeclared hives are not listed"}
	others := wire.HiveInSync
	if problems.changed || problems.hives != len(declared) { // a hive may have moved between two pages
		others, list.Warning = unknown, list.Warning+". The fleet changed while it was read, so some states are unknown"
	}
	for _, h := range declared {
		line := problems.lines[h.Hive]
		list.Hives = append(list.Hives, hive{
			Hive: h.Hive, State: cmp.Or(line.Why, others), Agents: h.Agents, Error: cmp.Or(line.Error, problems.notices[h.Hive]), Since: line.Since,
		})
	}
	return list, nil
}

// problems holds all pages of declare.fleet.
type problems struct {
	lines   map[string]wire.FleetLine // by hive
	notices map[string]string         // by hive
	hives   int                       // the number of declared hives
	changed bool                      // the pages' counts disagree with each other or with their lines
}

func readProblems(ctx context.Context, client *caller.Client, selector map[string]string) (problems, error) {
	p, counts := problems{lines: map[string]wire.FleetLine{}, notices: map[string]string{}}, map[[3]int]bool{}
	for query := (wire.HiveQuery{Select: selector, Limit: wire.PageMax}); ; {
		var page wire.Fleet
		if err := client.Request(ctx, wire.Subject(wire.Declare, "fleet"), query, &page); err != nil {
			return p, err
		} else if page.Stale {
			return p, caller.ErrStaleIndex
		}
		counts[[3]int{page.InSync, page.Off, page.Silent}] = true
		for _, line := range page.Worst {
			p.lines[line.Hive] = line
		}
		for _, n := range page.Notices {
			if n.Why != wire.NoticeWarning { // declare.search omits warnings too
				p.notices[n.Hive] = n.Warning
			}
		}
		if query.After = page.Next; query.After == "" {
			p.hives, p.changed = page.Hives, len(counts) > 1 || len(p.lines) != page.Off+page.Silent
			return p, nil
		}
	}
}
