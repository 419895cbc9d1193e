package join

import (
	"context"
	"time"

	"muster/functions/join/machine"
	"muster/runtime/store"
	"muster/wire"
)

// No two racks get one rack_subnet; all are /56, so they are equal or apart. The records say who has which. A claim is a key for the
// subnet that is read before they are, and written with the record that takes it: of two racks that start at once, one finds it moved.

// claim makes the claim of a subnet, unless another rack has that.
func (f *function) claim(ctx context.Context, rack, subnet string) ([]store.Entry, error) {
	key := wire.SubnetKey(subnet)
	last, err := store.Read(ctx, f.Racks, key)
	if err != nil {
		return nil, err
	}
	if holder := string(last.Value); wire.ValidName(holder) && holder != rack {
		if _, err := f.racks.View(ctx, holder); err != nil { // one that cannot be read has it still
			return nil, err
		}
	}
	others, err := f.rivals(ctx, rack)
	for _, o := range others {
		if o.RackSubnet == subnet {
			return nil, invalid([]wire.Problem{{Field: subnetField, Problem: "overlaps that of rack " + o.Name + "; take another, or reset that rack"}}).
				With("rack", o.Name)
		}
	}
	return []store.Entry{{Key: key, Value: []byte(rack), Follows: last.Revision}}, err
}

// unclaim removes the claim of a rack that is being reset since a revision.
func (f *function) unclaim(ctx context.Context, rack, subnet string, revision uint64) error {
	if subnet == "" {
		return nil
	}
	last, err := store.Read(ctx, f.Racks, wire.SubnetKey(subnet))
	if err == nil && string(last.Value) == rack && last.Revision < revision {
		_, err = store.PurgeAt(ctx, f.Racks, last.Key, last.Revision)
	}
	return err
}

// neighbours are the racks by their subnets, as they were a moment ago.
type neighbours struct {
	at time.Time
	by map[string][]string
}

const neighboursFor = 2 * time.Second

// sharing lists the other racks that have a rack's subnet, as far as it can: the first release let them.
func (f *function) sharing(ctx context.Context, rack string, r *machine.Record) (names []string) {
	if len(r.Peers) == 0 {
		return nil
	}
	n := f.neighbours.Load()
	if n == nil || f.Now().Sub(n.at) > neighboursFor {
		all, err := f.rivals(ctx, "")
		if err != nil {
			return nil
		}
		n = &neighbours{f.Now(), map[string][]string{}}
		for _, o := range all {
			n.by[o.RackSubnet] = append(n.by[o.RackSubnet], o.Name)
		}
		f.neighbours.Store(n)
	}
	for _, name := range n.by[r.RackSubnet] {
		if name == rack {
			continue
		}
		if now, err := f.racks.View(ctx, name); err == nil && now.Doc.RackSubnet == r.RackSubnet {
			names = append(names, name)
		}
	}
	return names
}
