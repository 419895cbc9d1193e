package join

import (
	"context"
	"time"

	"muster/functions/join/machine"
	"muster/runtime/store"
	"muster/wire"
)

// This file ensures that no two racks get the same rack_subnet. All rack subnets are /56 networks,
// so any two are either equal or disjoint.
//
// The racks' records are the source of truth. To prevent races, each subnet also has a claim key in
// the same bucket, whose value is a rack name. A request reads the claim, checks that no other
// record has the subnet, and writes the claim atomically with its rack's record, on condition that
// the claim is unchanged. If two racks request the same subnet concurrently, one write conflicts;
// that request starts over and is rejected.

// claimSubnet returns the claim entry to write with the rack's record, or an error if another rack
// has the subnet.
func (f *function) claimSubnet(ctx context.Context, rack, subnet string) ([]store.Entry, error) {
	claim, others, err := f.readSubnetClaim(ctx, rack, subnet)
	for _, o := range others {
		if o.RackSubnet == subnet {
			return nil, invalidRequest([]wire.Problem{{Field: subnetField, Problem: "overlaps the subnet of rack " + o.Name + "; choose another subnet, or reset that rack"}}).
				With("rack", o.Name)
		}
	}
	return claim, err
}

// readSubnetClaim returns the claim entry to write with the rack's record, and all other racks.
func (f *function) readSubnetClaim(ctx context.Context, rack, subnet string) ([]store.Entry, []machine.Rival, error) {
	key := wire.SubnetKey(subnet)
	last, err := store.Read(ctx, f.Racks, key)
	if err != nil {
		return nil, nil, err
	}
	if owner := string(last.Value); wire.ValidName(owner) && owner != rack {
		// Fail if the owner's record is unreadable: it may have the subnet, but readRacks skips it.
		if _, err := f.racks.View(ctx, owner); err != nil {
			return nil, nil, err
		}
	}
	others, err := f.readRacks(ctx, rack)
	return []store.Entry{{Key: key, Value: []byte(rack), Follows: last.Revision}}, others, err
}

// checkUnrecordedSubnet returns an error if a rack that has no record, but could be adopted, has the
// subnet. The few sleds that a forced reset has skipped do not count.
func (f *function) checkUnrecordedSubnet(ctx context.Context, subnet string) error {
	unrecorded, err := f.findUnrecorded(ctx)
	for _, u := range unrecorded {
		a, refusal := machine.Adopt(&machine.Record{}, machine.Fresh{RackID: u.RackID}, f.askStates(ctx, u.RackID, u.Sleds), true)
		if refusal == nil && a.Subnet() == subnet {
			return invalidRequest([]wire.Problem{{Field: subnetField, Problem: "is in use by a rack that has no record; choose another subnet, or " + adoptAdvice(u)}}).
				With("rack_id", u.RackID)
		}
	}
	return err
}

// releaseSubnet deletes the rack's claim during a reset. revision is the revision of the record
// that is being reset. A claim with a higher revision was written when the rack was set up again,
// and is left in place.
func (f *function) releaseSubnet(ctx context.Context, rack, subnet string, revision uint64) error {
	if subnet == "" {
		return nil
	}
	last, err := store.Read(ctx, f.Racks, wire.SubnetKey(subnet))
	if err == nil && string(last.Value) == rack && last.Revision < revision {
		_, err = store.PurgeAt(ctx, f.Racks, last.Key, last.Revision)
	}
	return err
}

// subnetIndex is a cached mapping from subnet to rack names.
type subnetIndex struct {
	builtAt time.Time
	racks   map[string][]string
}

const subnetIndexTTL = 2 * time.Second

// racksSharingSubnet returns the other racks that have the same subnet as r, the record of the
// named rack. Older releases allowed such duplicates. It is best effort and ignores read errors.
func (f *function) racksSharingSubnet(ctx context.Context, rack string, r *machine.Record) (names []string) {
	if len(r.Peers) == 0 {
		return nil
	}
	index := f.subnetCache.Load()
	if index == nil || f.Now().Sub(index.builtAt) > subnetIndexTTL {
		all, err := f.readRacks(ctx, "")
		if err != nil {
			return nil
		}
		index = &subnetIndex{f.Now(), map[string][]string{}}
		for _, o := range all {
			index.racks[o.RackSubnet] = append(index.racks[o.RackSubnet], o.Name)
		}
		f.subnetCache.Store(index)
	}
	for _, name := range index.racks[r.RackSubnet] {
		if name == rack {
			continue
		}
		if current, err := f.racks.View(ctx, name); err == nil && current.Doc.RackSubnet == r.RackSubnet {
			names = append(names, name)
		}
	}
	return names
}
