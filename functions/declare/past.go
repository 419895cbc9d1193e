package declare

import (
	"context"
	"slices"
	"strings"

	"muster/runtime/store"
	"muster/wire"
)

// moment is a hive at one revision.
type moment struct {
	store.Revision
	doc *document // without agents where the hive was not declared; nil when it cannot be read
}

func momentOf(r store.Revision) moment {
	if r.Absent() {
		return moment{r, codec.New()}
	}
	doc, err := decode(r.Value)
	if err != nil {
		return moment{r, nil}
	}
	doc.dropForeignReplaces(r.Revision) // so that undo never restores one, and dropping one is no change
	return moment{r, doc}
}

// momentBefore is the moment that another one followed; kept is false when that is no longer known.
func momentBefore(ctx context.Context, records store.Log, m moment) (previous moment, kept bool, err error) {
	r, kept, err := store.Before(ctx, records, m.Revision)
	if err != nil || !kept {
		return previous, false, err
	}
	return momentOf(r), true, nil
}

// by is who asked for a revision.
func by(r store.Revision) string { return attribute(r, wire.HeaderCEAuthID) }

// attribute is one of a revision's event. What somebody has put there by hand is shown as it is.
func attribute(r store.Revision, name string) string {
	value := r.First(name)
	if text, err := wire.DecodeHeader(value); err == nil {
		return text
	}
	return strings.ToValidUTF8(value, "")
}

// difference is an agent that is not the same in two documents; nil where it is not there.
type difference struct {
	name     string
	from, to *agent
}

// differences are the agents that a change from one document to another has made, changed or taken away, by name.
func differences(from, to *document) (all []difference) {
	a, b := from.agents, to.agents
	for len(a) > 0 || len(b) > 0 {
		switch {
		case len(b) == 0 || len(a) > 0 && a[0].name < b[0].name:
			all, a = append(all, difference{a[0].name, &a[0], nil}), a[1:]
		case len(a) == 0 || b[0].name < a[0].name:
			all, b = append(all, difference{b[0].name, nil, &b[0]}), b[1:]
		default:
			if !unchanged(&a[0], &b[0]) {
				all = append(all, difference{a[0].name, &a[0], &b[0]})
			}
			a, b = a[1:], b[1:]
		}
	}
	return all
}

// only are the differences of some agents; of all when none are named.
func only(all []difference, agents ...string) []difference {
	if len(agents) == 0 {
		return all
	}
	agents = slices.Sorted(slices.Values(agents))
	return slices.DeleteFunc(all, func(d difference) bool {
		_, named := slices.BinarySearch(agents, d.name)
		return !named
	})
}
