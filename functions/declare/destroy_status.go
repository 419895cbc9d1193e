package declare

import (
	"context"
	"errors"
	"slices"

	"muster/internal/fleet"
	"muster/runtime/store"
	"muster/wire"
)

// Destroying an agent takes two steps: its hive's declaration marks the agent as destroyed, and
// later the hive's report confirms that the agent is gone. This file determines which destroys are
// confirmed, for the prune and remove ops.

// destroyStatus lists the agents that a hive must destroy, by whether the hive has confirmed doing
// so. Both lists are sorted by name.
type destroyStatus struct {
	confirmed   []string
	unconfirmed []string // includes recreated agents whose destroyed predecessor may still exist
	reporting   bool     // the hive's latest report is not stale
}

// checkDestroys compares d, a hive's declaration at the given revision of its KV bucket, with the
// hive's latest report. Even a stale report counts, because a destroyed agent stays gone for as
// long as it is declared as destroyed. A missing or corrupt report confirms nothing.
func (f *function) checkDestroys(ctx context.Context, hive string, d *document, revision uint64) (destroyStatus, error) {
	report, storedAt, err := f.readReport(ctx, hive)
	if err != nil && wire.AsError(err).Code != wire.CorruptRecord {
		return destroyStatus{}, err
	}
	result := destroyStatus{reporting: report != nil && f.now().Sub(storedAt) < wire.ReportStale}
	// If the report's revision is above the current revision, it was numbered by a different bucket,
	// such as one that has since been recreated, so the report is ignored.
	if report == nil || report.WantedRevision > revision {
		report = &wire.Report{}
	}
	h := hiveSyncInput(revision, report, 0) // age 0, so that the report never counts as stale
	for _, a := range d.agents {
		// report.Before lists the agents of which an older version may still exist on the hive.
		if _, remains := report.Before[a.name]; isDestroyed(&a) && !remains && h.Agent(a.toDeclared(), toReported(report.Agents[a.name])) == fleet.InSync {
			result.confirmed = append(result.confirmed, a.name)
		}
	}
	// If the report is for an older revision, it confirms only the agents that have been declared as
	// destroyed ever since.
	if len(result.confirmed) > 0 && h.Follows != revision {
		if result.confirmed, err = f.destroyedThroughout(ctx, hive, result.confirmed, h.Follows, revision); err != nil {
			return destroyStatus{}, err
		}
	}
	for _, a := range d.agents {
		if _, confirmed := slices.BinarySearch(result.confirmed, a.name); !confirmed && (isDestroyed(&a) || predecessorRemains(a, revision, report)) {
			result.unconfirmed = append(result.unconfirmed, a.name)
		}
	}
	return result, nil
}

// predecessorRemains reports whether a was created in place of a destroyed agent of the same name
// that may still exist on the hive. A replaces value at or above the current revision cannot come
// from this bucket's history, so it was copied from another bucket and is ignored.
func predecessorRemains(a agent, revision uint64, report *wire.Report) bool {
	// applied is the latest revision that the hive has applied to this agent.
	applied, listed := report.Before[a.name]
	if !listed {
		applied = report.WantedRevision
	}
	reportedDestroyed := applied == a.replaces && report.Agents[a.name].State == wire.Destroyed
	return a.replaces != 0 && a.replaces < revision && applied <= a.replaces && !reportedDestroyed
}

// destroyedThroughout returns the subset of agents that are declared as destroyed in every revision
// from first to last, inclusive. Any other agent may have been started again since the hive
// reported on revision first. The result is empty if first is 0 or those revisions are no longer
// stored.
func (f *function) destroyedThroughout(ctx context.Context, hive string, agents []string, first, last uint64) ([]string, error) {
	if first == 0 {
		return nil, nil
	}
	filter := func(r store.Revision) {
		doc := decodeSnapshot(r).doc
		agents = slices.DeleteFunc(agents, func(name string) bool { return r.Key != hive || doc == nil || !isDestroyed(doc.agent(name)) })
	}
	r, err := store.ReadAt(ctx, f.declarationBucket, first)
	if err == nil {
		filter(r)
	}
	if err == nil && len(agents) > 0 {
		err = store.Between(ctx, f.declarationBucket, hive, first, last, filter)
	}
	if errors.Is(err, store.ErrGone) { // a revision is no longer stored
		return nil, nil
	}
	return agents, err
}
