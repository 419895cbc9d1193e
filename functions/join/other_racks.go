package join

import (
	"context"
	"errors"
	"slices"

	"muster/functions/join/machine"
	"muster/internal/parallel"
	"muster/wire"
)

// markOtherRacks annotates each reply from a sled, in place, with the other racks that claim the
// sled, so that two racks never take the same sled. r is the record of the named rack, stored at
// revision. The other records are read only if r.Contested reports that they are needed: the rack
// is about to make its sleds members, or a sled reports that it belongs to another rack.
func (f *function) markOtherRacks(ctx context.Context, rack string, r *machine.Record, revision uint64, replies []machine.SledReply) error {
	if !r.Contested(replies) {
		return nil
	}
	all, err := f.readRacks(ctx, rack)
	if err != nil {
		return err
	}
	machine.Recognize(machine.Rival{Name: rack, Record: r, Revision: revision}, all, replies)
	return nil
}

// readRacks returns all racks other than except, which may be "". It skips records that cannot be
// decoded.
func (f *function) readRacks(ctx context.Context, except string) ([]machine.Rival, error) {
	keys, err := f.racks.Keys(ctx)
	if err != nil {
		return nil, err
	}
	keys = slices.DeleteFunc(keys, func(key string) bool { return key == except })
	all, err := parallel.Map(ctx, keys, func(ctx context.Context, key string) (machine.Rival, error) {
		doc, err := f.racks.View(ctx, key)
		if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.CorruptRecord {
			return machine.Rival{}, nil
		}
		if err != nil || !doc.Doc.Exists() {
			return machine.Rival{}, err
		}
		return machine.Rival{Name: key, Record: doc.Doc, Revision: doc.Revision}, nil
	})
	return slices.DeleteFunc(all, func(n machine.Rival) bool { return n.Record == nil }), err
}
