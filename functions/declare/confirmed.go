package declare

import (
	"context"
	"errors"
	"slices"

	"muster/internal/insync"
	"muster/runtime/store"
	"muster/wire"
)

// destroys sorts the agents that a hive was told to destroy, each list by name.
type destroys struct {
	confirmed   []string
	unconfirmed []string // includes live agents whose destroyed predecessor may remain
}

// checkDestroys compares a hive's declaration with its last report. The report may be of any age,
// because destruction is final. One that is missing or unreadable confirms nothing.
func (f *function) checkDestroys(ctx context.Context, hive string, d *document, revision uint64) (destroys, error) {
	report, _, err := f.readReport(ctx, hive)
	if err != nil && wire.AsError(err).Code != wire.CorruptRecord {
		return destroys{}, err
	}
	if report == nil || report.WantedRevision > revision { // a later revision is from another bucket
		report = &wire.Report{}
	}
	var result destroys
	h := evidence(revision, report, 0)
	for _, a := range d.agents {
		if _, remains := report.Before[a.name]; isDestroyed(&a) && !remains && h.Agent(a.declared(), reportedAs(report.Agents[a.name])) == insync.OK {
			result.confirmed = append(result.confirmed, a.name)
		}
	}
	if len(result.confirmed) > 0 && h.Follows != revision {
		if result.confirmed, err = f.destroyedThroughout(ctx, hive, result.confirmed, h.Follows, revision); err != nil {
			return destroys{}, err
		}
	}
	for _, a := range d.agents {
		if _, confirmed := slices.BinarySearch(result.confirmed, a.name); !confirmed && (isDestroyed(&a) || predecessorRemains(a, revision, report)) {
			result.unconfirmed = append(result.unconfirmed, a.name)
		}
	}
	return result, nil
}

// predecessorRemains reports whether the hive may still have the destroyed agent that a replaces.
func predecessorRemains(a agent, revision uint64, report *wire.Report) bool {
	had, listed := report.Before[a.name]
	if !listed {
		had = report.WantedRevision
	}
	gone := had == a.replaces && report.Agents[a.name].State == wire.Destroyed
	return a.replaces != 0 && a.replaces < revision && had <= a.replaces && !gone
}

// destroyedThroughout returns those of agents that are destroyed in every revision from first to
// last. Any other may have been started again after the report for first. It returns none if those
// revisions are no longer stored.
func (f *function) destroyedThroughout(ctx context.Context, hive string, agents []string, first, last uint64) ([]string, error) {
	if first == 0 {
		return nil, nil
	}
	filter := func(r store.Revision) {
		doc := momentOf(r).doc
		agents = slices.DeleteFunc(agents, func(name string) bool { return r.Key != hive || doc == nil || !isDestroyed(doc.agent(name)) })
	}
	r, err := store.ReadAt(ctx, f.records, first)
	if err == nil {
		filter(r)
	}
	if err == nil && len(agents) > 0 {
		err = store.Between(ctx, f.records, hive, first, last, filter)
	}
	if errors.Is(err, store.ErrGone) {
		return nil, nil
	}
	return agents, err
}
