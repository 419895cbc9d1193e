package join

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"muster/functions/join/machine"
	"muster/internal/fleet"
	"muster/wire"
)

// unconfirmedHives returns the members of a rack that announce a new hive whose report does not name
// them. Labels select apps and so their secrets, and a sled can announce any name. But it can write the
// report only of a hive that its NATS user may act as.
func (f *function) unconfirmedHives(ctx context.Context, r *machine.Record, sleds []wire.Identity) (unconfirmed []wire.Baseboard, err error) {
	next := r.Clone()
	next.UpdateHives(sleds)
	for _, h := range next.Hives[len(r.Hives):] {
		if confirmed, err := f.confirms(ctx, h); err != nil {
			return nil, fmt.Errorf("read the report of hive %s: %w", h.Name, err)
		} else if !confirmed {
			unconfirmed = append(unconfirmed, h.Sled)
		}
	}
	return unconfirmed, nil
}

// confirms reports whether a hive says that it runs on h.Sled. It believes the sled if the hive's release
// is too old to say, or if this replica has an older NATS user, which may not read reports.
func (f *function) confirms(ctx context.Context, h machine.Hive) (bool, error) {
	if f.Report == nil {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, sledTimeout)
	defer cancel()
	stored, err := f.Report(ctx, h.Name)
	if errors.Is(err, errors.ErrUnsupported) {
		f.log.Warn("cannot verify that the sled runs the hive that it names; to allow that, run muster perms again", "sled", h.Sled, "hive", h.Name)
		return true, nil
	} else if err != nil || stored.Absent() {
		return false, err
	}
	report, err := fleet.DecodeReport(stored.Value)
	return err == nil && (report.Sled == h.Sled || report.Version == ""), nil
}

// syncLabels sets or removes the labels "rack", "part" and "serial" of the hives that run on the
// rack's sleds. base is a snapshot of the rack's stored record, which lists the hives whose labels
// must change. syncLabels then notes in the stored record which hives it has updated.
func (f *function) syncLabels(ctx context.Context, rack string, base *machine.Record) error {
	pending := base.Unlabelled()
	if len(pending) == 0 {
		return nil
	}
	var done []machine.Hive
	var failed error
	for _, h := range pending {
		err := f.updateHiveLabels(ctx, rack, h)
		if err == nil {
			done = append(done, h)
			continue
		}
		// Stop after a failed removal, which must precede any later entry that labels the same hive.
		// Also stop if declare did not reply (ErrSilent), because each further hive would time out too.
		if failed = fmt.Errorf("update labels of hive %s: %w", h.Name, err); h.Gone || errors.Is(err, wire.ErrSilent) {
			break
		}
	}
	// If RackID differs, the rack was reset after base was read, and the record is left unchanged.
	if err := f.updateRecord(ctx, rack, func(doc *machine.Record) bool { return doc.RackID == base.RackID && doc.Labelled(done) }); err != nil {
		return err
	}
	current, err := f.racks.View(ctx, rack)
	// A concurrent reset may have finished removing labels before the loop above set them. Remove
	// them again in that case.
	if err == nil && (current.Doc.Resetting || !current.Doc.Exists()) {
		err = f.removeLabels(ctx, rack, done)
	}
	return errors.Join(failed, err)
}

// removeLabels removes the rack's labels from the hives, and stops at the first failure. It returns
// the failure only if that hive or a later one has Labelled set, which means that labels are known
// to remain.
func (f *function) removeLabels(ctx context.Context, rack string, hives []machine.Hive) error {
	for i, h := range hives {
		h.Gone = true
		if err := f.updateHiveLabels(ctx, rack, h); err != nil && slices.ContainsFunc(hives[i:], func(h machine.Hive) bool { return h.Labelled }) {
			return wire.Errorf(wire.Unavailable, "the declare function did not remove the labels of hive %s; repeat the reset, or use force to leave them in place", h.Name).
				With("reason", wire.NotConnected).Because(err)
		} else if err != nil {
			break
		}
	}
	return nil
}

// updateHiveLabels sets the three labels of a hive, or removes them if h.Gone is true. It removes
// none if any label's current value differs from the one that it would set, because the hive has
// then moved to another sled, or its sled to another rack.
func (f *function) updateHiveLabels(ctx context.Context, rack string, h machine.Hive) error {
	if f.Label == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, sledTimeout)
	defer cancel()
	labels := map[string]string{"rack": rack, "part": h.Sled.PartNumber, "serial": h.Sled.SerialNumber}
	var reply wire.Labelled
	if !h.Gone {
		return f.Label(ctx, h.Name, wire.Label{Labels: labels}, &reply)
	}
	if err := f.Label(ctx, h.Name, wire.Label{}, &reply); err != nil { // an empty request reads the current labels
		return err
	}
	for key, value := range labels {
		if actual, ok := reply.Labels[key]; ok && actual != value {
			return nil
		}
	}
	return f.Label(ctx, h.Name, wire.Label{Remove: slices.Sorted(maps.Keys(labels))}, &reply)
}
