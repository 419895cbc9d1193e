package declare

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// labelRecord is a hive's labels as they are stored. A hive may have them before it is declared.
type labelRecord struct {
	wire.LabelRecord
	Rest map[string]jsontext.Value `json:",embed"` // members that we do not know
}

var labelCodec = store.Codec[*labelRecord]{
	New: func() *labelRecord { return &labelRecord{} },
	Decode: func(value []byte) (*labelRecord, error) {
		if jsontext.Value(value).Kind() != '{' {
			return nil, errors.New("it is no JSON object")
		}
		r := &labelRecord{}
		return r, json.Unmarshal(value, r)
	},
	Encode: func(r *labelRecord) []byte {
		b, err := json.Marshal(r, json.Deterministic(true))
		if err != nil {
			panic(fmt.Sprintf("encode labels that were checked or decoded: %v", err))
		}
		return b
	},
	Clone: func(r *labelRecord) *labelRecord { c := *r; return &c }, // a change makes a map of its own
}

func (f *function) label(ctx context.Context, r *spec.Request[wire.Label]) (any, error) {
	if err := checkLabel(r.Body); err != nil {
		return nil, err
	}
	if f.labels == nil {
		return nil, wire.Errorf(wire.Unavailable, "this replica was made without bucket %s", wire.BucketLabels).With("reason", wire.BucketMissing)
	}
	done, err := f.labels.Update(ctx, r.IDs[0], r.Origin, func(l *labelRecord, _ uint64) (bool, error) { return l.relabel(r.Body) })
	if err != nil {
		return nil, err
	}
	return wire.Labelled{Hive: r.IDs[0], Revision: done.Revision, Changed: done.Changed, Labels: done.Doc.Labels}, nil
}

func checkLabel(l wire.Label) error {
	for _, key := range slices.Sorted(maps.Keys(l.Labels)) {
		if !wire.ValidName(key) {
			return wire.Invalid("labels."+key, "a key of labels is not a name: it must match %s", wire.NamePattern)
		}
		if err := wire.CheckName("labels."+key, l.Labels[key]); err != nil {
			return err
		}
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

func (r *labelRecord) relabel(wanted wire.Label) (changed bool, err error) {
	next := map[string]string{}
	maps.Copy(next, r.Labels)
	maps.Copy(next, wanted.Labels)
	for _, key := range wanted.Remove {
		delete(next, key)
	}
	if len(next) > max(wire.LabelsMax, len(r.Labels)) {
		return false, wire.Invalid("labels", "the hive would have %d labels, the limit is %d", len(next), wire.LabelsMax)
	}
	changed = !maps.Equal(next, r.Labels)
	r.Labels = next
	return changed, nil
}

// labelsRevision is that of a hive's labels now; 0 for none.
func (f *function) labelsRevision(ctx context.Context, hive string) (uint64, error) {
	if f.labels == nil {
		return 0, nil
	}
	now, err := f.labels.View(ctx, hive)
	return now.Revision, err
}

// removeLabels removes the labels that a hive had at a revision. Those that somebody has set since stay.
func (f *function) removeLabels(ctx context.Context, hive string, revision uint64) error {
	if revision == 0 || f.labels == nil {
		return nil
	}
	_, err := f.labels.UpdateAlone(ctx, hive, store.Origin{}, func(now *labelRecord, at store.Position) (store.Verdict, error) {
		if at.Revision <= revision {
			return store.Verdict{Removed: at.Revision == revision}, nil
		}
		then, err := store.ReadAt(ctx, f.labelLog, revision)
		if err != nil {
			return store.Verdict{}, err
		}
		old := labelsIn(then)
		err = store.Between(ctx, f.labelLog, hive, revision, at.Last, func(r store.Revision) {
			later := labelsIn(r)
			maps.DeleteFunc(old, func(key, value string) bool { return later[key] != value })
		})
		if err != nil {
			return store.Verdict{}, err
		}
		changed, err := now.relabel(wire.Label{Remove: slices.Collect(maps.Keys(old))})
		return store.Verdict{Changed: changed}, err
	})
	if errors.Is(err, store.ErrGone) { // labelled so often since that nobody can tell which are the old ones
		return nil
	}
	return err
}

func labelsIn(r store.Revision) map[string]string {
	record, err := labelCodec.Decode(r.Value)
	if err != nil { // a marker, too
		return nil
	}
	return record.Labels
}
