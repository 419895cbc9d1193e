package machine

import (
	"fmt"
	"slices"
	"time"

	"muster/functions/join/quorum"
	"muster/functions/join/rackconfig"
	"muster/wire"
)

// This file changes the members of a rack that has joined the cluster. A change distributes shares
// of a new secret in a new epoch. The new secret encrypts the previous one, so a threshold of the
// old members must take part. Removed sleds are then ordered to erase their state of the rack.
//
// When a removed sled confirms the erasure, it moves from Record.Known and Record.Expunged to
// Record.Left. A parameter named base is the earlier snapshot of the record for which the requests
// were sent.

// Members returns the sleds that have been assigned an ID and a subnet in the rack. During a change
// they differ from r.Peers, the desired members.
func (r *Record) Members() (all []wire.Baseboard) {
	for _, s := range r.Sleds {
		all = append(all, s.Baseboard)
	}
	return all
}

// Holders returns the sleds that were given a share in the last committed epoch.
func (r *Record) Holders() []wire.Baseboard {
	if r.isChanging(wire.ChangeMembers) {
		return r.Change.Holders
	}
	if r.Superseded != nil && !r.Joined() {
		return r.Superseded
	}
	return r.Peers
}

// Participants returns the sleds that hold a share or are about to receive one.
func (r *Record) Participants() []wire.Baseboard { return union(r.Peers, r.Holders()) }

// SetMembers makes peers, which must be sorted, the desired members, and reports whether r changed.
// It starts a new epoch if the peers differ, or if one of them lacks its share. A rack that has not
// joined yet accepts it only if a sled is gone after a commit, which no start request can correct.
//
// replies holds the identities of base.Participants(), and of other sleds that claim the
// rack. If they are missing or outdated, SetMembers returns ErrMoved, and the caller should reread
// the record and retry.
func (r *Record) SetMembers(base *Record, peers []wire.Baseboard, replies []SledReply, now time.Time) (bool, error) {
	next, refusal := r.At(now).Clone(), r.Unchangeable()
	switch {
	case refusal != nil && (r.Resetting || r.State == Failed || r.committedEpoch() == 0):
		return false, refusal
	case next.trial() != nil:
		return false, wire.Errorf(wire.ChangeInProgress, "network config %d is on trial; confirm it, or wait until the sleds have rolled back", r.CurrentGeneration())
	case len(replies) == 0 || r.RackID != base.RackID || r.committedEpoch() != base.committedEpoch():
		return false, ErrMoved
	}
	s, same := next.classifyHolders(replies), slices.Equal(peers, r.Peers)
	switch behind := next.Behind(replies); {
	case behind != nil:
		return false, behind
	case refusal != nil && !slices.ContainsFunc(replies, func(a SledReply) bool { return a.Identity == nil }) && len(s.lost) == 0:
		return false, refusal
	case same && (next.dealing() || !slices.ContainsFunc(replies, next.needsNewEpoch)):
		return false, nil
	}
	if err := next.checkMembers(peers, s); err != nil {
		return false, err
	}
	next.changeMembers(peers)
	*r = *next
	return true, nil
}

// dealing reports whether an epoch has begun that is not being committed yet.
func (r *Record) dealing() bool {
	return r.State == Requested || r.State == Starting || r.State == Reconfiguring || r.State == Preparing
}

// needsNewEpoch reports whether the reply is from a peer that only a new epoch makes a working
// member: it has lost its share, or it missed the end of a change that a restore interrupted.
func (r *Record) needsNewEpoch(a SledReply) bool {
	switch {
	case a.Identity == nil || !slices.Contains(r.Peers, a.From):
		return false
	case r.Joined() && !r.isChanging(wire.ChangeMembers):
		return !r.Intact(a.Identity) || !a.Identity.Started
	}
	return !r.holdsShare(a.Identity)
}

// changeMembers starts a new epoch for peers, and discards the progress of the current one.
func (r *Record) changeMembers(peers []wire.Baseboard) {
	r.supersedeEpoch()
	joined, c := r.Joined(), Change{Kind: wire.ChangeMembers, Former: r.Peers, Holders: r.Peers}
	if r.isChanging(wire.ChangeMembers) {
		c = *r.Change
	} else if joined {
		// Treat sleds that were dropped before the join finished as removed.
		r.Left = union(r.Left, subtract(r.Known, union(r.Peers, r.Expunged)))
	}
	c.Reshare = slices.Equal(peers, r.Peers)
	r.setPeers(peers)
	r.restartQuorum()
	if joined {
		r.beginChange(c, Starting)
		return
	}
	// The join repeats its later steps with every peer.
	r.Written, r.Network, r.Again, r.Lost = 0, nil, false, nil
	for i := range r.Sleds {
		r.Sleds[i].Started, r.Sleds[i].LastError = false, ""
	}
}

// NeedsSilent reports whether SetMembers rejects peers only because some sleds did not reply.
func (r *Record) NeedsSilent(peers []wire.Baseboard, replies []SledReply) bool {
	s := r.classifyHolders(replies)
	if r.Behind(replies) != nil || slices.Equal(peers, r.Peers) && len(s.lost) == 0 || r.checkMembers(peers, s) == nil {
		return false
	}
	s.committed = union(s.committed, s.silent)
	return r.checkMembers(peers, s) == nil
}

// committedEpoch returns the epoch whose secret a new epoch would have to preserve: the one that is
// being committed, or else the last committed one. It returns 0 if there is none.
func (r *Record) committedEpoch() uint64 {
	if r.State == Committing {
		return r.Epoch
	}
	return epochOrZero(r.LastCommitted)
}

// committedMembers returns the sleds that were given a share of committedEpoch.
func (r *Record) committedMembers() []wire.Baseboard {
	if r.State == Committing {
		return r.Peers
	}
	return r.Holders()
}

func epochOrZero(epoch *uint64) uint64 {
	if epoch == nil {
		return 0
	}
	return *epoch
}

// holdsShare reports whether a sled that was given a share of committedEpoch still has it, as far
// as its identity shows. It may have lost that share before it prepared a higher epoch.
func (r *Record) holdsShare(id *wire.Identity) bool {
	return r.owns(id) && max(epochOrZero(id.PreparedEpoch), epochOrZero(id.CommittedEpoch)) >= r.committedEpoch()
}

// holderStatus classifies the sleds that were given a share of committedEpoch.
type holderStatus struct {
	committed []wire.Baseboard // have committed the epoch
	prepared  []wire.Baseboard // commit it when a member that has committed requests their share
	silent    []wire.Baseboard // returned no identity
	lost      []wire.Baseboard // no longer have their share
	threshold int              // number of shares needed to recover the secret
}

func (r *Record) classifyHolders(replies []SledReply) holderStatus {
	holders := r.committedMembers()
	s := holderStatus{threshold: quorum.Threshold(len(holders))}
	for _, a := range replies {
		switch id := a.Identity; {
		case !slices.Contains(holders, a.From):
		case id == nil:
			s.silent = append(s.silent, a.From)
		case !r.holdsShare(id):
			s.lost = append(s.lost, a.From)
		case epochOrZero(id.CommittedEpoch) == r.committedEpoch():
			s.committed = append(s.committed, a.From)
		default:
			s.prepared = append(s.prepared, a.From)
		}
	}
	return s
}

// checkMembers verifies that there are subnets for the new peers and that the secret can be handed
// over to them.
func (r *Record) checkMembers(peers []wire.Baseboard, s holderStatus) error {
	if n := len(subtract(peers, r.Members())); n > 0 {
		if _, err := rackconfig.SledSubnet(r.RackSubnet, r.subnetsAllocated()+n); err != nil {
			return wire.Errorf(wire.NoSubnetLeft, "%s has no subnets left for %d more sleds: %d were allocated, and subnets are never reused", r.RackSubnet, n, r.subnetsAllocated())
		}
	}
	switch shares := len(s.committed) + len(s.prepared); {
	case r.State == Committing && len(s.committed) < s.threshold:
		return wire.Errorf(wire.MembershipChangeNoLongerAllowed, "epoch %d is being committed: the members can change again once %d sleds that respond have committed it, and %d have",
			r.Epoch, s.threshold, len(s.committed))
	case shares < s.threshold:
		return wire.Errorf(wire.TooFewMembers, "%d members with their shares are needed to preserve the secret; %d responded with a share, %d did not respond, %d lost their share",
			s.threshold, shares, len(s.silent), len(s.lost)).With("silent", nonNil(s.silent))
	case len(intersect(peers, s.committed)) == 0:
		return wire.Errorf(wire.TooFewMembers, "at least one responsive member with its share must stay; replace the members in two steps").
			With("silent", nonNil(s.silent))
	}
	return nil
}

// markEpochCommitted makes the current epoch the last committed epoch.
func (r *Record) markEpochCommitted() {
	r.LastCommitted, r.Superseded, r.Unseen = new(r.Epoch), nil, nil
	if c := r.Change; c != nil {
		c.Bound, c.Holders, c.Started = true, r.Peers, nil
	}
}

// subnetsAllocated returns how many sled subnets the rack has ever allocated.
func (r *Record) subnetsAllocated() int { return max(r.Subnets, len(r.Sleds)) }

// admitPeers makes the peers the members. A new peer r.Peers[i] gets the ID ids[i] and the next
// unused subnet. During a change, sleds that are no longer peers are added to r.Expunged.
func (r *Record) admitPeers(ids []string) {
	var sleds []Sled
	members, allocated := r.Members(), r.subnetsAllocated()
	for i, b := range r.Peers {
		if at := slices.Index(members, b); at >= 0 {
			sleds = append(sleds, r.Sleds[at])
			continue
		}
		allocated++
		subnet, err := rackconfig.SledSubnet(r.RackSubnet, allocated)
		if err != nil {
			r.Change, r.State, r.Message = nil, Failed, fmt.Sprintf("the rack subnet is exhausted: %v", err)
			return
		}
		sleds = append(sleds, Sled{Baseboard: b, ID: ids[i], Subnet: wire.Subnet{Net: subnet}})
	}
	// Schedule the removal of the rack's labels from the departed sleds' hives.
	r.markHivesGone(func(h Hive) bool { return !slices.Contains(r.Peers, h.Sled) })
	if r.Sleds = sleds; r.Change != nil {
		r.Subnets, r.Expunged = allocated, subtract(r.Known, union(r.Peers, r.Left))
	} else if allocated > len(sleds) {
		r.Subnets = allocated
	}
}

// agentStarted reports whether a sled needs no further request to start its agent. During a change,
// every member must ack a start request again.
func (r *Record) agentStarted(s Sled) bool {
	return s.Started && (r.Change == nil || slices.Contains(r.Change.Started, s.Baseboard))
}

// rejoiningPeers returns the peers that were removed from the rack earlier. They must erase their
// old state before they receive a new share.
func (r *Record) rejoiningPeers() []wire.Baseboard {
	return intersect(r.Peers, union(r.Expunged, r.Left))
}

// ResetRequests returns the requests that order removed sleds to erase their state of this rack.
func (r *Record) ResetRequests(sleds []wire.Baseboard) []SledRequest {
	return Each(sleds, wire.SledReset, wire.SledForget{RackID: r.RackID, Epoch: *r.LastCommitted})
}

// Stray reports whether a sled that announces itself as part of this rack is not a member and
// should be sent a reset request. A sled that a membership change is removing is not stray until
// the new epoch is committed. Stray is false while the rack is Unchangeable: absent, still joining,
// failed or being reset.
func (r *Record) Stray(b wire.Baseboard) bool {
	if r.Unchangeable() != nil || slices.Contains(r.Peers, b) {
		return false
	}
	return !r.isChanging(wire.ChangeMembers) || !slices.Contains(r.Known, b) || slices.Contains(r.Expunged, b) || slices.Contains(r.Left, b)
}

// confirmsErased reports whether the reply shows that the sled holds no state of this rack.
func (a SledReply) confirmsErased() bool {
	return a.Op == wire.SledReset && (a.Err == nil || a.Err.Code == wire.WrongRack)
}

// ApplyResets applies the replies to base.ResetRequests: sleds that erased their state move from r.Expunged
// to r.Left. The replies are ignored if another change or a reset has begun since base.
func (r *Record) ApplyResets(base *Record, replies []SledReply) (changed bool) {
	if r.RackID != base.RackID || r.Turn != base.Turn || r.Resetting {
		return false
	}
	for _, a := range replies {
		if from := []wire.Baseboard{a.From}; a.confirmsErased() && slices.Contains(r.Expunged, a.From) {
			r.Expunged, r.Known, r.Left = subtract(r.Expunged, from), subtract(r.Known, from), union(r.Left, from)
			changed = true
		}
	}
	return changed
}

// applyResetReplies applies the replies to reset requests, and returns the other replies in
// rest. mayChoose is false if any peer still had to erase its state before these replies, in which
// case it is too early to choose the coordinator.
func (r *Record) applyResetReplies(replies []SledReply) (rest []SledReply, problems []sledProblem, mayChoose bool) {
	mayChoose = len(r.rejoiningPeers()) == 0
	r.ApplyResets(r, replies)
	for _, a := range replies {
		switch {
		case a.Op != wire.SledReset:
			rest = append(rest, a)
		case !slices.Contains(r.Peers, a.From):
		case a.confirmsErased():
			r.Left = subtract(r.Left, []wire.Baseboard{a.From})
		default:
			problems = append(problems, sledProblem{a.From, "was removed from this rack earlier and must erase its old state first: " + clipError(a.Err)})
		}
	}
	return rest, problems, mayChoose
}
