package machine

import (
	"slices"

	"muster/wire"
)

// A sled is a rack's from when the rack's record names it, whatever the sled knows of that: one that has lost its store says that
// it is free. Of two racks that name one the first has it, by the order in which their records were written; who has committed an
// epoch comes before who has not. Each sees the other's record before it asks anything of a sled that would bind it.

// others are the racks beside the one at hand that have to do with a sled.
type others struct {
	First string // its record names the sled, and did so before
	Own   string // the sled says that it belongs to it
}

// Rival is another rack, which may name the same sleds.
type Rival struct {
	Name string
	*Record
	Revision uint64
}

// Contested tells whether it matters which other racks have to do with the sleds that answered: it does before an epoch is begun, and
// to say whose a sled is.
func (r *Record) Contested(answers []Answer) bool {
	begins := r.State == Requested || r.State == Starting
	return slices.ContainsFunc(answers, func(a Answer) bool { return a.Identity != nil && (begins || r.foreign(a.Identity)) })
}

// Recognize adds to what sleds answered which of all other racks have to do with them.
func Recognize(own Rival, all []Rival, answers []Answer) {
	for i := range answers {
		answers[i].Others = othersOf(own, all, answers[i])
	}
}

func othersOf(own Rival, all []Rival, a Answer) (o others) {
	for _, n := range all {
		if (slices.Contains(n.Peers, a.From) || slices.Contains(n.Members(), a.From)) && n.before(own, a.From) {
			o.First = n.Name
		}
		if a.Identity != nil && a.Identity.RackID != nil && *a.Identity.RackID == n.RackID {
			o.Own = n.Name
		}
	}
	return o
}

// before tells whether n has a sled that both name.
func (n Rival) before(other Rival, sled wire.Baseboard) bool {
	if a, b := slices.Contains(n.Members(), sled), slices.Contains(other.Members(), sled); a != b {
		return a
	}
	if a, b := n.bound(), other.bound(); a != b {
		return a
	}
	return n.since() < other.since()
}

// bound tells whether a rack has begun to commit an epoch: its sleds cannot do without each other any more.
func (n Rival) bound() bool {
	if n.changes(wire.ChangeMembers) {
		return n.Change.Bound || n.State == Committing
	}
	return n.LastCommitted != nil || n.State == Committing
}

func (n Rival) since() uint64 {
	if n.Since == 0 {
		return n.Revision
	}
	return n.Since
}

// Dated applies a change to a record that is stored at a revision. Whoever changes it, since when it names its peers stays.
func (r *Record) Dated(revision uint64, change func() (bool, error)) (changed bool, err error) {
	known := r.Since != 0 || !r.Exists()
	if !known {
		r.Since = revision
	}
	if changed, err = change(); !changed && !known {
		r.Since = 0
	}
	return changed, err
}
