package machine

import (
	"slices"

	"muster/wire"
)

// Hive is one that a started sled has said it is. It is in the record before its labels are set, and until they are removed: its sled
// may be silent by then.
type Hive struct {
	Name     string         `json:"name"`
	Sled     wire.Baseboard `json:"sled"`
	Labelled bool           `json:"labelled,omitzero"`
	Gone     bool           `json:"gone,omitzero"` // the sled is no member, or not this hive, any more
}

// Hosts takes which hives sleds say they are.
func (r *Record) Hosts(sleds []wire.Identity) (changed bool) {
	before := slices.Clone(r.Hives)
	for _, s := range sleds {
		if r.Resetting || !s.Started || r.foreign(&s) || !slices.Contains(r.Members(), s.Baseboard) {
			continue
		}
		r.unhost(func(h Hive) bool { return h.Sled == s.Baseboard && h.Name != s.Hive })
		if wire.ValidName(s.Hive) && !slices.ContainsFunc(r.Hives, func(h Hive) bool { return h.Sled == s.Baseboard && !h.Gone }) {
			r.Hives = append(r.Hives, Hive{Name: s.Hive, Sled: s.Baseboard})
		}
	}
	return !slices.Equal(before, r.Hives)
}

func (r *Record) unhost(gone func(Hive) bool) {
	for i, h := range r.Hives {
		r.Hives[i].Gone = h.Gone || gone(h)
	}
}

// Unlabelled lists the hives whose labels are to be set or removed, in the order in which that is to be done.
func (r *Record) Unlabelled() []Hive {
	return slices.DeleteFunc(slices.Clone(r.Hives), func(h Hive) bool { return r.Resetting || h.Labelled && !h.Gone })
}

// Labelled takes that this was done for some.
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
