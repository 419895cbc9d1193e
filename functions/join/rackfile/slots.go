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

// peers are the sleds in the file's slots.
func peers(ctx context.Context, file table, f spec.File) ([]wire.Baseboard, error) {
	key := slotsKey
	if file[oldSlotsKey] != nil {
		if key = oldSlotsKey; file[slotsKey] != nil {
			return nil, errors.New("give " + slotsKey + " or " + oldSlotsKey + ", not both")
		}
	}
	slots, ok := file[key].([]any)
	if !ok || slices.ContainsFunc(slots, func(v any) bool { n, ok := v.(int64); return !ok || n < 0 }) {
		return nil, errors.New(key + " must be a list of slots, as [14, 15, 17]")
	}
	in, err := candidates(ctx, f)
	if err != nil {
		return nil, err
	}
	all, wrong := []wire.Baseboard{}, []string(nil)
	for i, slot := range slots {
		switch sleds := in[slot.(int64)]; {
		case slices.Contains(slots[:i], slot):
			wrong = append(wrong, fmt.Sprintf("slot %d is named twice", slot))
		case len(sleds) == 0:
			wrong = append(wrong, fmt.Sprintf("no sled that is free or of this rack announces --slot %d", slot))
		case len(sleds) > 1:
			wrong = append(wrong, fmt.Sprintf("slot %d is announced by %d sleds, %v", slot, len(sleds), sleds))
		default:
			all = append(all, sleds[0])
		}
	}
	if wrong != nil {
		return nil, fmt.Errorf("%s: %s; see: muster join sleds", key, strings.Join(wrong, "; "))
	}
	return all, nil
}

// candidates are the free sleds and those of the rack, by slot. A slot says nothing of which rack it is in.
func candidates(ctx context.Context, f spec.File) (map[int64][]wire.Baseboard, error) {
	var sleds []wire.SledLine
	for after, more := "", true; more; {
		var page wire.Sleds
		if err := f.Ask(ctx, wire.Subject(wire.Join, "sleds"), wire.Page{After: after}, &page); err != nil {
			return nil, fmt.Errorf("look up the slots: %w", err)
		}
		sleds, after, more = append(sleds, page.Sleds...), page.Next, page.Next != ""
	}
	in := map[int64][]wire.Baseboard{}
	for _, l := range sleds {
		if l.Slot != nil && (l.RackID == nil || slices.Contains(f.IDs, l.Rack)) {
			in[int64(*l.Slot)] = append(in[int64(*l.Slot)], l.Baseboard)
		}
	}
	return in, nil
}
