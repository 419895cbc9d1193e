package declare

import (
	"context"
	"slices"
	"strings"

	"muster/runtime/store"
	"muster/wire"
)

// This file reads and compares past revisions of a declaration. The history, undo, prune and remove
// ops use it.

// snapshot is a hive's declaration at one revision.
type snapshot struct {
	store.Revision
	doc *document // the parsed declaration; empty if the hive was not declared; nil if the revision is corrupt
}

func decodeSnapshot(r store.Revision) snapshot {
	if r.Absent() {
		return snapshot{r, codec.New()}
	}
	doc, err := decodeDocument(r.Value)
	if err != nil {
		return snapshot{r, nil}
	}
	// A "replaces" value that is not below r.Revision was copied from another bucket and is
	// meaningless here. The next write to the declaration drops such a field, so drop it from the
	// snapshot too. Otherwise undo could restore the field, and comparing the two revisions would
	// show the agent as changed.
	doc.dropForeignReplaces(r.Revision)
	return snapshot{r, doc}
}

// previousSnapshot returns the snapshot that preceded current. retained is false if that revision
// is no longer stored or cannot be determined.
func previousSnapshot(ctx context.Context, log store.Log, current snapshot) (previous snapshot, retained bool, err error) {
	r, retained, err := store.Before(ctx, log, current.Revision)
	if err != nil || !retained {
		return previous, false, err
	}
	return decodeSnapshot(r), true, nil
}

// requester returns the user or other source whose request produced a revision, or "" if unknown.
func requester(r store.Revision) string { return eventAttribute(r, wire.HeaderCEAuthID) }

// eventAttribute returns the decoded value of one of the CloudEvents headers that are stored with a
// revision. A value that cannot be decoded, such as one written manually, is returned as it is,
// minus any invalid UTF-8.
func eventAttribute(r store.Revision, name string) string {
	value := r.First(name)
	if text, err := wire.DecodeHeader(value); err == nil {
		return text
	}
	return strings.ToValidUTF8(value, "")
}

// agentDiff is an agent that differs between two documents.
type agentDiff struct {
	name     string
	from, to *agent // from is nil for an added agent, and to is nil for a removed one
}

// diffAgents returns the agents that were added, changed or removed between two documents, sorted
// by name.
func diffAgents(from, to *document) (diffs []agentDiff) {
	a, b := from.agents, to.agents // both sorted by name
	for len(a) > 0 || len(b) > 0 {
		switch {
		case len(b) == 0 || len(a) > 0 && a[0].name < b[0].name:
			diffs, a = append(diffs, agentDiff{a[0].name, &a[0], nil}), a[1:]
		case len(a) == 0 || b[0].name < a[0].name:
			diffs, b = append(diffs, agentDiff{b[0].name, nil, &b[0]}), b[1:]
		default:
			if !equalAgents(&a[0], &b[0]) {
				diffs = append(diffs, agentDiff{a[0].name, &a[0], &b[0]})
			}
			a, b = a[1:], b[1:]
		}
	}
	return diffs
}

// filterDiffs returns the diffs of the named agents, or all diffs if no agent is named. It modifies
// diffs in place.
func filterDiffs(diffs []agentDiff, agents ...string) []agentDiff {
	if len(agents) == 0 {
		return diffs
	}
	agents = slices.Sorted(slices.Values(agents))
	return slices.DeleteFunc(diffs, func(d agentDiff) bool {
		_, named := slices.BinarySearch(agents, d.name)
		return !named
	})
}
