package declare

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// removal is what a repeated request needs to finish what the first one began.
type removal struct {
	Revision uint64 `json:"revision"` // of the marker, if it was there already
	Labels   uint64 `json:"labels"`   // the revision of the labels that the hive had then; 0 for none

	Unconfirmed []string `json:"unconfirmed,omitempty"` // see [wire.HiveRemoved]
}

// planRemoval reads what a removal must record before the hive's report and labels are deleted.
func (f *function) planRemoval(ctx context.Context, hive string, d *document, revision uint64) (removal, error) {
	destroys, err := f.checkDestroys(ctx, hive, d, revision)
	if err != nil {
		return removal{}, err
	}
	names := slices.DeleteFunc(destroys.unconfirmed, func(name string) bool { return !wire.ValidName(name) }) // they go into a header
	labels, err := f.labelsRevision(ctx, hive)
	return removal{Labels: labels, Unconfirmed: names[:min(len(names), shownAgents)]}, err
}

// header returns the marker's attributes, from which a repeated request reads the removal.
func (r removal) header() map[string]string {
	h := map[string]string{wire.HeaderCELabels: strconv.FormatUint(r.Labels, 10)}
	if len(r.Unconfirmed) > 0 {
		h[wire.HeaderCEUnconfirmed] = strings.Join(r.Unconfirmed, ",")
	}
	return h
}

// remove writes the marker first, which is the event. Report and labels follow, each time it is asked: a crash may have come between.
func (f *function) remove(ctx context.Context, r *spec.Request[wire.RemoveHive]) (any, error) {
	hive, from := r.IDs[0], r.Origin
	if r.Body.Confirm != hive {
		return nil, wire.Invalid("confirm", "confirm must be the name of the hive, %s", hive)
	}
	from.Note = new([]byte)
	done, err := f.wanted.UpdateAlone(ctx, hive, from, func(d *document, at store.Position) (v store.Verdict, err error) {
		var gone removal
		if at.Revision == 0 {
			gone, err = f.removed(ctx, hive, at.Last)
		} else if err = removable(hive, d, r.Body.Force); err == nil {
			gone, err = f.planRemoval(ctx, hive, d, at.Revision)
			v = store.Verdict{Removed: true, Header: gone.header()}
		}
		if err == nil {
			*from.Note, err = json.Marshal(gone)
		}
		return v, err
	})
	if err != nil {
		return nil, err
	}
	var gone removal
	if err := json.Unmarshal(done.Note, &gone); err != nil {
		return nil, err
	}
	marker := cmp.Or(gone.Revision, done.Revision)
	if err := cmp.Or(f.removeReport(ctx, hive, marker), f.removeLabels(ctx, hive, gone.Labels)); err != nil {
		cause := wire.AsError(err)
		e := wire.Errorf(cause.Code, "hive %s is removed, but its report or labels are not yet; ask again: %s", hive, cause.Message).Because(err)
		for name, value := range cause.Details {
			e = e.With(name, value)
		}
		return nil, e.With("outcome", wire.Recorded)
	}
	reply := wire.HiveRemoved{Hive: hive, Revision: marker, Changed: done.Changed}
	if len(gone.Unconfirmed) > 0 {
		reply.Unconfirmed = &gone.Unconfirmed
		reply.Warning = fmt.Sprintf("the hive never confirmed these destroys, so the agents may still run; "+
			"to have it destroy them when it reconnects: muster declare undo %s --revision %d", hive, marker)
	}
	return reply, nil
}

// removable refuses a hive that has agents left.
func removable(hive string, d *document, force bool) error {
	var alive []string
	for _, a := range d.agents {
		if a.state != wire.Destroyed {
			alive = append(alive, a.name)
		}
	}
	if force || len(alive) == 0 {
		return nil
	}
	return wire.Errorf(wire.AgentsNotDestroyed, "hive %s has agents that are not destroyed (%d, the first is %s); destroy them, or use force and they go on running",
		hive, len(alive), alive[0]).With("agents", alive[:min(len(alive), shownAgents)])
}

// removed reads the removal that is a hive's last revision.
func (f *function) removed(ctx context.Context, hive string, last uint64) (removal, error) {
	marker, err := store.LastBefore(ctx, f.records, hive, last+1)
	if err != nil {
		return removal{}, err
	}
	if !marker.Removal() {
		return removal{}, wire.Errorf(wire.HiveNotDeclared, "hive %s is not declared", hive)
	}
	labels, _ := strconv.ParseUint(marker.First(wire.HeaderCELabels), 10, 64) // none, where somebody has copied the marker without it
	unconfirmed := strings.FieldsFunc(attribute(marker, wire.HeaderCEUnconfirmed), func(r rune) bool { return r == ',' })
	return removal{marker.Revision, labels, unconfirmed}, nil
}

// removeReport removes the report of a hive, unless that was declared again.
func (f *function) removeReport(ctx context.Context, hive string, marker uint64) error {
	report, err := store.Read(ctx, f.reported, hive)
	if err != nil || report.Absent() {
		return err
	}
	if last, err := store.Read(ctx, f.records, hive); err != nil || last.Revision != marker {
		return err
	}
	_, err = store.DeleteAt(ctx, f.reported, hive, report.Revision) // a newer one is of a hive that lives, and would write the next anyway
	return err
}
