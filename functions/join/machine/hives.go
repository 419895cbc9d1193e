package machine

import (
	"slices"

	"muster/wire"
)

// Hive is the entry in a [Record] for a hive that runs on one of the rack's sleds. Package join
// labels each such hive with its rack and sled, so that operators can select hives by those labels.
// The entry is stored before the labels are set, and is deleted only after they are removed. The
// hive to unlabel is thus known even if its sled has become unreachable.
type Hive struct {
	Name     string         `json:"name"`
	Sled     wire.Baseboard `json:"sled"`
	Labelled bool           `json:"labelled,omitzero"` // the labels were set
	Gone     bool           `json:"gone,omitzero"`     // the sled left the rack or no longer runs this hive
}

// UpdateHives updates r.Hives from the hive name in each sled's announced identity. It considers only
// sleds that are members of the rack and have executed its start request (Started). It does nothing
// while the rack is being reset.
func (r *Record) UpdateHives(sleds []wire.Identity) (changed bool) {
	before := slices.Clone(r.Hives)
	for _, s := range sleds {
		if r.Resetting || !s.Started || r.inOtherRack(&s) || !slices.Contains(r.Members(), s.Baseboard) {
			continue
		}
		r.markHivesGone(func(h Hive) bool { return h.Sled == s.Baseboard && h.Name != s.Hive })
		if wire.ValidName(s.Hive) && !slices.ContainsFunc(r.Hives, func(h Hive) bool { return h.Sled == s.Baseboard && !h.Gone }) {
			r.Hives = append(r.Hives, Hive{Name: s.Hive, Sled: s.Baseboard})
		}
	}
	return !slices.Equal(before, r.Hives)
}

// markHivesGone sets Gone on the hives that match.
func (r *Record) markHivesGone(match func(Hive) bool) {
	for i, h := range r.Hives {
		r.Hives[i].Gone = h.Gone || match(h)
	}
}

// Unlabelled returns the hives whose labels must be set, or removed if Gone is true, in the order
// in which to process them. It returns none during a reset, which removes the labels itself.
func (r *Record) Unlabelled() []Hive {
	return slices.DeleteFunc(slices.Clone(r.Hives), func(h Hive) bool { return r.Resetting || h.Labelled && !h.Gone })
}

// Labelled records that the labels of the given entries from Unlabelled were set or removed. It
// marks each entry as Labelled, or deletes it if it is Gone. An entry that has changed in the
// meantime is skipped.
func (r *Record) Labelled(done []Hive) (changed bool) {
	for _, h := range done {
		switch i := slices.Index(r.Hives, h); {
		case i < 0 || r.Resetting:
		case h.Gone:
			r.Hives, changed = slices.Delete(r.Hives, i, i+1), true
		default:
			r.Hives[i].Labelled, changed = true, true
		}
	}
	return changed
}
