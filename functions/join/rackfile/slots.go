package rackfile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"muster/runtime/spec"
	"muster/wire"
)

// resolveSlots returns the baseboards of the sleds that occupy the slots listed in file, a rack's
// parsed TOML file. A slot is a physical position in the rack; each sled announces its slot to the
// control plane. Every listed slot must match exactly one sled.
func resolveSlots(ctx context.Context, file table, f spec.File) ([]wire.Baseboard, error) {
	key := slotsKey
	if file[oldSlotsKey] != nil {
		if key = oldSlotsKey; file[slotsKey] != nil {
			return nil, errors.New("give " + slotsKey + " or " + oldSlotsKey + ", not both")
		}
	}
	slots, ok := file[key].([]any)
	if !ok || slices.ContainsFunc(slots, func(v any) bool { n, ok := v.(int64); return !ok || n < 0 }) {
		return nil, errors.New(key + " must be a list of slots, such as [14, 15, 17]")
	}
	bySlot, err := sledsBySlot(ctx, f)
	if err != nil {
		return nil, err
	}
	peers, problems := []wire.Baseboard{}, []string(nil)
	for i, slot := range slots {
		switch sleds := bySlot[slot.(int64)]; {
		case slices.Contains(slots[:i], slot):
			problems = append(problems, fmt.Sprintf("slot %d is listed twice", slot))
		case len(sleds) == 0:
			problems = append(problems, fmt.Sprintf("no sled that is free or in this rack announces --slot %d", slot))
		case len(sleds) > 1:
			problems = append(problems, fmt.Sprintf("slot %d is announced by %d sleds, %v", slot, len(sleds), sleds))
		default:
			peers = append(peers, sleds[0])
		}
	}
	if problems != nil {
		return nil, fmt.Errorf("%s: %s; see: muster join sleds", key, strings.Join(problems, "; "))
	}
	return peers, nil
}

// sledsBySlot lists the announced sleds with join.sleds, and groups them by slot. Slot numbers
// repeat across racks, so it includes only free sleds (those in no rack) and sleds of the rack that
// the file is for, whose name is in f.IDs.
func sledsBySlot(ctx context.Context, f spec.File) (map[int64][]wire.Baseboard, error) {
	bySlot := map[int64][]wire.Baseboard{}
	for after, more := "", true; more; {
		var page wire.Sleds
		if err := f.Ask(ctx, wire.Subject(wire.Join, "sleds"), wire.Page{After: after}, &page); err != nil {
			return nil, fmt.Errorf("look up the slots: %w", err)
		}
		for _, l := range page.Sleds {
			if l.Slot != nil && (l.RackID == nil || slices.Contains(f.IDs, l.Rack)) {
				bySlot[int64(*l.Slot)] = append(bySlot[int64(*l.Slot)], l.Baseboard)
			}
		}
		after, more = page.Next, page.Next != ""
	}
	return bySlot, nil
}
