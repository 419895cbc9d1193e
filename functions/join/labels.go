package join

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"muster/functions/join/machine"
	"muster/wire"
)

// label sets and removes the labels of hives that a record says are due, and notes that.
func (f *function) label(ctx context.Context, rack string, base *machine.Record) error {
	due := base.Unlabelled()
	if len(due) == 0 {
		return nil
	}
	var done []machine.Hive
	var failed error
	for _, h := range due {
		err := f.labelOne(ctx, rack, h)
		if err == nil {
			done = append(done, h)
			continue
		}
		if failed = fmt.Errorf("have declare label hive %s: %w", h.Name, err); h.Gone || errors.Is(err, wire.ErrSilent) {
			break // a removal must not come after what follows it
		}
	}
	if err := f.amend(ctx, rack, func(doc *machine.Record) bool { return doc.RackID == base.RackID && doc.Labelled(done) }); err != nil {
		return err
	}
	now, err := f.racks.View(ctx, rack)
	if err == nil && (now.Doc.Resetting || !now.Doc.Exists()) { // the reset may have come before them
		err = f.unlabel(ctx, rack, done)
	}
	return errors.Join(failed, err)
}

// unlabel removes the labels of a rack's hives. It fails only for one that is known to have them.
func (f *function) unlabel(ctx context.Context, rack string, hives []machine.Hive) error {
	for i, h := range hives {
		h.Gone = true
		if err := f.labelOne(ctx, rack, h); err != nil && slices.ContainsFunc(hives[i:], func(h machine.Hive) bool { return h.Labelled }) {
			return wire.Errorf(wire.Unavailable, "function declare did not remove the labels of hive %s; repeat the reset, or with force to leave them", h.Name).
				With("reason", wire.NotConnected).Because(err)
		} else if err != nil {
			break
		}
	}
	return nil
}

// labelOne leaves labels that say something else by now: the hive has moved to another sled, or its sled to another rack.
func (f *function) labelOne(ctx context.Context, rack string, h machine.Hive) error {
	if f.Label == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	ours := map[string]string{"rack": rack, "part": h.Sled.PartNumber, "serial": h.Sled.SerialNumber}
	var has wire.Labelled
	if !h.Gone {
		return f.Label(ctx, h.Name, wire.Label{Labels: ours}, &has)
	}
	if err := f.Label(ctx, h.Name, wire.Label{}, &has); err != nil {
		return err
	}
	for key, value := range ours {
		if is, set := has.Labels[key]; set && is != value {
			return nil
		}
	}
	return f.Label(ctx, h.Name, wire.Label{Remove: slices.Sorted(maps.Keys(ours))}, &has)
}
