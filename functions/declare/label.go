package declare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/internal/fleet"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// labelCodec tells package store how to create, decode, encode and copy a hive's labels. They are stored
// apart from its declaration, so a hive can be labelled before it is declared.
var labelCodec = store.Codec[*fleet.Labels]{
	New:    func() *fleet.Labels { return &fleet.Labels{} },
	Decode: fleet.DecodeLabels,
	Encode: func(r *fleet.Labels) []byte {
		b, err := json.Marshal(r, json.Deterministic(true))
		if err != nil {
			panic(fmt.Sprintf("cannot encode labels that were already validated or decoded: %v", err))
		}
		return b
	},
	Clone: func(r *fleet.Labels) *fleet.Labels { c := *r; return &c }, // shallow: relabel never modifies the old map
}

// label handles the request muster.declare.label.<hive>, which sets and removes labels and replies
// with the result.
func (f *function) label(ctx context.Context, r *spec.Request[wire.Label]) (any, error) {
	if err := checkLabel(r.Body); err != nil {
		return nil, err
	}
	if f.labels == nil {
		return nil, wire.Errorf(wire.Unavailable, "this replica is not configured with bucket %s", wire.BucketLabels).With("reason", wire.BucketMissing)
	}
	result, err := f.labels.Update(ctx, r.IDs[0], r.Origin, func(l *fleet.Labels, _ uint64) (bool, error) { return relabel(l, r.Body) })
	if err != nil {
		return nil, err
	}
	return wire.Labelled{Hive: r.IDs[0], Revision: result.Revision, Changed: result.Changed, Labels: result.Doc.Labels, Drain: result.Doc.Drain}, nil
}

// checkLabelNames checks that all keys and values of labels are valid names. field is the path of
// labels in the request.
func checkLabelNames(field string, labels map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if !wire.ValidName(key) {
			return wire.Invalid(field+"."+key, "a key of %s is not a valid name: it must match %s", field, wire.NamePattern)
		}
		if err := wire.CheckName(field+"."+key, labels[key]); err != nil {
			return err
		}
	}
	return nil
}

func checkLabel(l wire.Label) error {
	if l.Drain != nil && l.Undrain {
		return wire.Invalid("undrain", "drain and undrain cannot be combined")
	} else if l.Drain != nil && slices.ContainsFunc(l.Drain.Agents, func(name string) bool { return !wire.ValidName(name) }) {
		return wire.Invalid("drain.agents", "the names in drain.agents must match %s", wire.NamePattern)
	}
	if err := checkLabelNames("labels", l.Labels); err != nil {
		return err
	}
	for i, key := range l.Remove {
		field := fmt.Sprintf("remove[%d]", i)
		if err := wire.CheckName(field, key); err != nil {
			return err
		}
		if _, set := l.Labels[key]; set {
			return wire.Invalid(field, "label %s is both set and removed", key)
		}
	}
	return nil
}

// relabel sets and removes the labels that request names. It fails if the result would have more
// than wire.LabelsMax labels, unless the record already had at least as many as the result.
func relabel(r *fleet.Labels, request wire.Label) (changed bool, err error) {
	next := map[string]string{}
	maps.Copy(next, r.Labels)
	maps.Copy(next, request.Labels)
	for _, key := range request.Remove {
		delete(next, key)
	}
	if len(next) > max(wire.LabelsMax, len(r.Labels)) {
		return false, wire.Invalid("labels", "the hive would have %d labels, the limit is %d", len(next), wire.LabelsMax)
	}
	drain := r.Drain
	if request.Undrain {
		drain = nil
	} else if request.Drain != nil {
		agents := slices.Concat(cmp.Or(drain, &wire.Drain{}).Agents, request.Drain.Agents)
		slices.Sort(agents)
		drain = &wire.Drain{Agents: slices.Compact(agents)}
	}
	changed = !maps.Equal(next, r.Labels) || !reflect.DeepEqual(drain, r.Drain)
	r.Labels, r.Drain = next, drain
	return changed, nil
}

// labelsRevision returns the current KV revision of a hive's labels record, or 0 if it has none.
func (f *function) labelsRevision(ctx context.Context, hive string) (uint64, error) {
	if f.labels == nil {
		return 0, nil
	}
	current, err := f.labels.View(ctx, hive)
	return current.Revision, err
}

// removeLabels deletes the labels of a hive that has been removed. revision is that of the labels
// record at the time of the removal. Labels that were added or changed after that revision are
// retained. If the history needed to tell them apart was discarded, all labels are retained.
func (f *function) removeLabels(ctx context.Context, hive string, revision uint64) error {
	if revision == 0 || f.labels == nil {
		return nil
	}
	_, err := f.labels.UpdateAlone(ctx, hive, store.Origin{}, func(current *fleet.Labels, at store.Position) (store.Decision, error) {
		// Delete the whole record if it is still at revision. If it is already deleted, do nothing.
		if at.Revision <= revision {
			return store.Decision{Removed: at.Revision == revision}, nil
		}
		// The record has changed since. Remove only the old labels that kept their value in every later
		// revision.
		stored, err := store.ReadAt(ctx, f.labelLog, revision)
		if err != nil {
			return store.Decision{}, err
		}
		oldLabels := decodeLabels(stored)
		err = store.Between(ctx, f.labelLog, hive, revision, at.Last, func(r store.Revision) {
			later := decodeLabels(r)
			maps.DeleteFunc(oldLabels, func(key, value string) bool { return later[key] != value })
		})
		if err != nil {
			return store.Decision{}, err
		}
		changed, err := relabel(current, wire.Label{Remove: slices.Collect(maps.Keys(oldLabels))})
		return store.Decision{Changed: changed}, err
	})
	if errors.Is(err, store.ErrGone) { // the history was discarded
		return nil
	}
	return err
}

// decodeLabels returns the labels in a revision, or nil if the revision is corrupt or a deletion.
func decodeLabels(r store.Revision) map[string]string {
	record, err := fleet.DecodeLabels(r.Value)
	if err != nil {
		return nil
	}
	return record.Labels
}
