package declare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/ctxtime"
	"muster/runtime/backoff"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file implements the remove op, which deletes a hive from three buckets: first its
// declaration, and then its report and labels. The deletions are not atomic, so a repeated request
// finishes a removal that was interrupted.

// removal is the state that a repeated request needs to finish a removal. It is stored in the request's
// idempotency record and, except for Revision, in the headers of the declaration's delete marker.
type removal struct {
	// Revision is the revision of an existing delete marker, or 0 if this request writes the marker.
	Revision uint64 `json:"revision"`
	// Labels is the revision of the hive's labels at the time of removal, or 0 if it had none.
	Labels uint64 `json:"labels"`
	// Unconfirmed lists up to maxListedAgents agents whose destruction the hive has not confirmed.
	Unconfirmed []string `json:"unconfirmed,omitempty"`
	// Undeclared means that the hive had only a report or labels, so no marker is written.
	Undeclared bool `json:"undeclared,omitzero"`
}

// planRemoval returns the removal for a hive that is still declared. It must run while the hive's
// report and labels still exist. d is the hive's declaration at the given revision.
//
// A hive destroys nothing once its declaration is gone. Without force, planRemoval therefore fails
// with errDestroying while a hive that is reporting has a destruction left to confirm.
func (f *function) planRemoval(ctx context.Context, hive string, d *document, revision uint64, force bool) (removal, error) {
	destroys, err := f.checkDestroys(ctx, hive, d, revision)
	if err != nil {
		return removal{}, err
	}
	// The names go into a comma-separated header, so drop any invalid name that was stored
	// manually.
	names := slices.DeleteFunc(destroys.unconfirmed, func(name string) bool { return !wire.ValidName(name) })
	listed := names[:min(len(names), maxListedAgents)]
	if len(names) > 0 && destroys.reporting && !force {
		return removal{}, wire.Errorf(wire.AgentsNotDestroyed, "hive %s has not yet confirmed destroying its agents (%d, the first is %s), so it was not removed; "+
			"see muster declare status %[1]s and try again, or use force to leave them as they are", hive, len(names), names[0]).With("agents", listed).Because(errDestroying)
	}
	labels, err := f.labelsRevision(ctx, hive)
	return removal{Labels: labels, Unconfirmed: listed}, err
}

// planUndeclaredRemoval returns the removal for a hive that has a report or labels, but no declaration:
// a mistyped name, or a host that was retired before it was used. last is the latest revision of the
// hive's key. If the hive has neither, planUndeclaredRemoval returns notDeclared.
func (f *function) planUndeclaredRemoval(ctx context.Context, hive string, last uint64, force bool, notDeclared error) (removal, error) {
	labels, err := f.labelsRevision(ctx, hive)
	if err != nil {
		return removal{}, err
	}
	switch report, err := store.Read(ctx, f.reportBucket, hive); {
	case err != nil:
		return removal{}, err
	case report.Absent() && labels == 0:
		return removal{}, notDeclared
	case !force:
		return removal{}, wire.Errorf(wire.HiveNotDeclared, "hive %s is not declared; use force to delete its report and labels, which stops no agent", hive)
	}
	return removal{Revision: last, Labels: labels, Undeclared: true}, nil
}

var errDestroying = errors.New("the hive is still destroying agents")

// The pauses between a removal's checks for the hive's confirmation.
const (
	confirmPollInitial = 100 * time.Millisecond
	confirmPollMax     = time.Second
)

// remove removes a hive as soon as that cancels no destruction, or fails shortly before the deadline.
func (f *function) remove(ctx context.Context, r *spec.Request[wire.RemoveHive]) (any, error) {
	for attempt := 0; ; attempt++ {
		reply, err := f.tryRemove(ctx, r)
		pause := backoff.After(attempt, confirmPollInitial, confirmPollMax)
		// The last attempt needs time too, or a timeout would hide the reason.
		if deadline, ok := ctx.Deadline(); !errors.Is(err, errDestroying) || !ok || time.Until(deadline) < 2*pause || !ctxtime.Sleep(ctx, pause) {
			return reply, err
		}
	}
}

// header returns the headers of the delete marker. readRemoval parses them.
func (r removal) header() map[string]string {
	h := map[string]string{wire.HeaderCELabels: strconv.FormatUint(r.Labels, 10)}
	if len(r.Unconfirmed) > 0 {
		h[wire.HeaderCEUnconfirmed] = strings.Join(r.Unconfirmed, ",")
	}
	return h
}

// tryRemove first writes the declaration's delete marker, which also publishes the removal as an
// event. It then deletes the report and labels. It deletes them even if the marker already exists,
// because the process that wrote the marker may have crashed before deleting them.
func (f *function) tryRemove(ctx context.Context, r *spec.Request[wire.RemoveHive]) (any, error) {
	hive, origin := r.IDs[0], r.Origin
	if r.Body.Confirm != hive {
		return nil, wire.Invalid("confirm", "confirm must be the name of the hive, %s", hive)
	}
	origin.Note = new([]byte) // carries the removal into the idempotency record and result.Note
	result, err := f.declarations.UpdateAlone(ctx, hive, origin, func(d *document, at store.Position) (v store.Decision, err error) {
		var plan removal
		if at.Revision == 0 { // already removed, or never declared
			if plan, err = f.readRemoval(ctx, hive, at.Last); err != nil && wire.AsError(err).Code == wire.HiveNotDeclared {
				plan, err = f.planUndeclaredRemoval(ctx, hive, at.Last, r.Body.Force, err)
			}
		} else if err = checkRemovable(hive, d, r.Body.Force); err == nil {
			plan, err = f.planRemoval(ctx, hive, d, at.Revision, r.Body.Force)
			v = store.Decision{Removed: true, Header: plan.header()}
		}
		if err == nil {
			*origin.Note, err = json.Marshal(plan)
		}
		return v, err
	})
	if err != nil {
		return nil, err
	}
	var plan removal
	if err := json.Unmarshal(result.Note, &plan); err != nil {
		return nil, err
	}
	marker := cmp.Or(plan.Revision, result.Revision)
	if err := cmp.Or(f.removeReport(ctx, hive, marker), f.removeLabels(ctx, hive, plan.Labels)); err != nil {
		cause := wire.AsError(err)
		e := wire.Errorf(cause.Code, "hive %s was removed, but deleting its report or labels failed; repeat the request: %s", hive, cause.Message).Because(err)
		e.Details = maps.Clone(cause.Details)
		return nil, e.With("outcome", wire.Recorded) // Recorded: stored, but not finished
	}
	reply := wire.HiveRemoved{Hive: hive, Revision: marker, Changed: result.Changed || plan.Undeclared}
	if len(plan.Unconfirmed) > 0 {
		reply.Unconfirmed = &plan.Unconfirmed
		reply.Warning = fmt.Sprintf("the hive never confirmed destroying these agents, so they may still be running; "+
			"to have it destroy them when it reconnects: muster declare undo %s --revision %d", hive, marker)
	}
	return reply, nil
}

// checkRemovable returns an error if the hive has agents that are not destroyed, unless force is
// set.
func checkRemovable(hive string, d *document, force bool) error {
	var alive []string
	for _, a := range d.agents {
		if a.state != wire.Destroyed {
			alive = append(alive, a.name)
		}
	}
	if force || len(alive) == 0 {
		return nil
	}
	return wire.Errorf(wire.AgentsNotDestroyed, "hive %s has agents that are not destroyed (%d, the first is %s); destroy them, or use force to leave them running",
		hive, len(alive), alive[0]).With("agents", alive[:min(len(alive), maxListedAgents)])
}

// readRemoval reads an earlier removal from the delete marker at revision last, the latest revision
// of the hive's key. It fails with HiveNotDeclared if the hive never existed or its key was deleted
// by other means than this op.
func (f *function) readRemoval(ctx context.Context, hive string, last uint64) (removal, error) {
	marker, err := store.LastBefore(ctx, f.declarationBucket, hive, last+1)
	if err != nil {
		return removal{}, err
	}
	if !marker.Removal() {
		return removal{}, wire.Errorf(wire.HiveNotDeclared, "hive %s is not declared", hive)
	}
	labels, _ := strconv.ParseUint(marker.First(wire.HeaderCELabels), 10, 64) // 0 if the header is missing
	unconfirmed := strings.FieldsFunc(eventAttribute(marker, wire.HeaderCEUnconfirmed), func(r rune) bool { return r == ',' })
	return removal{Revision: marker.Revision, Labels: labels, Unconfirmed: unconfirmed}, nil
}

// removeReport deletes a hive's report, unless the hive has been declared again since the delete
// marker at revision marker.
func (f *function) removeReport(ctx context.Context, hive string, marker uint64) error {
	report, err := store.Read(ctx, f.reportBucket, hive)
	if err != nil || report.Absent() {
		return err
	}
	if last, err := store.Read(ctx, f.declarationBucket, hive); err != nil || last.Revision != marker {
		return err
	}
	// DeleteAt does nothing if a newer report exists. That is fine: the hive is then still running,
	// and would write another report anyway.
	_, err = store.DeleteAt(ctx, f.reportBucket, hive, report.Revision)
	return err
}
