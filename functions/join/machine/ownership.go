package machine

import (
	"cmp"
	"slices"

	"muster/wire"
)

// This file decides which rack owns a sled that several racks list, either as a peer or as a member
// that already has an ID. Ownership follows from the racks' records, not from the sled's own
// report, because a sled that lost its disk reports itself as free. Each rack reads the other
// records before it starts an epoch, which is the first step that ties sleds to the rack.

// otherRacks names the other racks that are associated with a sled. An empty string means none.
type otherRacks struct {
	First string // a rack whose record lists the sled and takes precedence over this rack
	Own   string // the rack whose ID the sled reports as its own
}

// Rival is a named rack with its record, as a potential competitor for sleds.
type Rival struct {
	Name string
	*Record
	Revision uint64 // store revision of the record, comparable between racks
}

// Contested reports whether the caller must read the other racks' records and call Recognize on
// the replies. That is necessary before an epoch starts, and to name the rack of a sled that
// reports another rack's ID.
func (r *Record) Contested(replies []SledReply) bool {
	epochPending := r.State == Requested || r.State == Starting
	return slices.ContainsFunc(replies, func(a SledReply) bool { return a.Identity != nil && (epochPending || r.inOtherRack(a.Identity)) })
}

// Recognize sets Others in each reply. own is the rack that sent the requests, and all holds the
// other racks.
func Recognize(own Rival, all []Rival, replies []SledReply) {
	for i := range replies {
		replies[i].Others = findOtherRacks(own, all, replies[i])
	}
}

func findOtherRacks(own Rival, all []Rival, a SledReply) (o otherRacks) {
	for _, n := range all {
		if (slices.Contains(n.Peers, a.From) || slices.Contains(n.Members(), a.From)) && n.precedes(own, a.From) {
			o.First = n.Name
		}
		if a.Identity != nil && a.Identity.RackID != nil && *a.Identity.RackID == n.RackID {
			o.Own = n.Name
		}
	}
	return o
}

// precedes reports whether n has a stronger claim than other to a sled that both list. The first of
// these criteria in which the racks differ decides: the sled is already a member of the rack; the
// rack has begun to commit an epoch; the rack's latest addition of a peer is the earlier one.
func (n Rival) precedes(other Rival, sled wire.Baseboard) bool {
	if a, b := slices.Contains(n.Members(), sled), slices.Contains(other.Members(), sled); a != b {
		return a
	}
	if a, b := n.commitStarted(), other.commitStarted(); a != b {
		return a
	}
	return n.peersRevision() < other.peersRevision()
}

// commitStarted reports whether the rack has begun to commit an epoch with its peers, after which
// the peers depend on each other's shares.
func (n Rival) commitStarted() bool {
	if n.isChanging(wire.ChangeMembers) {
		return n.Change.Bound || n.State == Committing
	}
	return n.LastCommitted != nil || n.State == Committing
}

// peersRevision returns the revision at which the rack last added a peer.
func (n Rival) peersRevision() uint64 { return cmp.Or(n.Since, n.Revision) }

// Update runs change on r, which is stored at the given revision, and returns the results of change.
// Every update must go through Update. r.Since is the revision at which the rack last added a peer.
// The write that adds a peer cannot know its own revision, so it stores zero. Update replaces the
// zero with revision in the next write. Otherwise every later write would look like the addition of
// a peer, and the rack would lose its precedence.
func (r *Record) Update(revision uint64, change func() (bool, error)) (changed bool, err error) {
	alreadyDated := r.Since != 0 || !r.Exists()
	if !alreadyDated {
		r.Since = revision
	}
	if changed, err = change(); !changed && !alreadyDated {
		r.Since = 0
	}
	return changed, err
}
