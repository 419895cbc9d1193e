package machine

import (
	"fmt"
	"slices"
	"time"

	"muster/functions/join/quorum"
	"muster/functions/join/rackconfig"
	"muster/wire"
)

// Members are the sleds that have an id and a subnet in the rack.
func (r *Record) Members() (all []wire.Baseboard) {
	for _, s := range r.Sleds {
		all = append(all, s.Baseboard)
	}
	return all
}

// Holders are the sleds that were given a share of the last committed epoch.
func (r *Record) Holders() []wire.Baseboard {
	if r.changes(wire.ChangeMembers) {
		return r.Change.Holders
	}
	return r.Peers
}

// Concerned are the sleds that hold a share, or are to.
func (r *Record) Concerned() []wire.Baseboard { return either(r.Peers, r.Holders()) }

// SetMembers takes a request for other members, in baseboard order. answers are the identities of those concerned when the record was
// base; it fails with ErrMoved when they say nothing of what it is now.
func (r *Record) SetMembers(base *Record, peers []wire.Baseboard, answers []Answer, now time.Time) (bool, error) {
	return r.ask(now, func(r *Record) (bool, error) {
		switch {
		case r.trial() != nil:
			return false, wire.Errorf(wire.ChangeInProgress, "network config %d is on trial; confirm it, or wait until the sleds have gone back", r.InForce())
		case slices.Equal(peers, r.Peers):
			return false, nil
		case len(answers) == 0 || r.RackID != base.RackID || r.carried() != base.carried():
			return false, ErrMoved
		}
		if err := r.checkMembers(peers, r.standing(answers)); err != nil {
			return false, err
		}
		if r.State == Committing {
			r.bind()
		}
		c := Change{Kind: wire.ChangeMembers, Former: r.Peers, Holders: r.Peers}
		if r.changes(wire.ChangeMembers) {
			c = *r.Change
		} else {
			r.Left = either(r.Left, missing(r.Known, either(r.Peers, r.Expunged))) // by corrections of the join
		}
		r.name(peers)
		r.restart()
		r.open(c, Starting)
		return true, nil
	})
}

// NeedsSilent reports whether SetMembers refuses peers only because some sleds gave no identity.
func (r *Record) NeedsSilent(peers []wire.Baseboard, answers []Answer) bool {
	s := r.standing(answers)
	if r.checkMembers(peers, s) == nil {
		return false
	}
	s.committed = either(s.committed, s.silent)
	return r.checkMembers(peers, s) == nil
}

// checkMembers returns why the members cannot be changed to peers, or nil.
func (r *Record) checkMembers(peers []wire.Baseboard, s standing) error {
	if r.State == Committing || r.Change != nil && r.Change.Bound {
		return r.mayLeaveOut(peers, s)
	}
	return r.mayCarry(peers, s)
}

// carried is the epoch whose secret a new one would have to carry on.
func (r *Record) carried() uint64 {
	if r.State == Committing || r.LastCommitted == nil {
		return r.Epoch
	}
	return *r.LastCommitted
}

// standing is what has become of the sleds that were given a share of that epoch.
type standing struct {
	committed, silent, lost []wire.Baseboard
	threshold               int
}

func (r *Record) standing(answers []Answer) standing {
	holders, epoch := r.Holders(), r.carried()
	if r.State == Committing {
		holders = r.Peers
	}
	s := standing{threshold: quorum.Threshold(len(holders))}
	for _, a := range answers {
		switch id := a.Identity; {
		case !slices.Contains(holders, a.From):
		case id == nil:
			s.silent = append(s.silent, a.From)
		case !r.foreign(id) && id.CommittedEpoch != nil && *id.CommittedEpoch == epoch:
			s.committed = append(s.committed, a.From)
		case r.foreign(id) || id.PreparedEpoch == nil || *id.PreparedEpoch != epoch:
			s.lost = append(s.lost, a.From)
		}
	}
	return s
}

// mayCarry tells why the secret cannot be carried on to other members.
func (r *Record) mayCarry(peers []wire.Baseboard, s standing) error {
	if n := len(missing(peers, r.Members())); n > 0 {
		if _, err := rackconfig.SledSubnet(r.RackSubnet, r.given()+n); err != nil {
			return wire.Errorf(wire.NoSubnetLeft, "%s has no subnets for %d more sleds: %d were given, and none is given twice", r.RackSubnet, n, r.given())
		}
	}
	switch {
	case len(s.committed) < s.threshold:
		return wire.Errorf(wire.TooFewMembers, "it takes %d members with their shares to carry the secret on; %d answer, %d are silent, %d have lost theirs",
			s.threshold, len(s.committed), len(s.silent), len(s.lost)).With("silent", present(s.silent))
	case len(both(peers, s.committed)) == 0:
		return wire.Errorf(wire.TooFewMembers, "at least one member that answers and has its share must stay; replace them in two steps").
			With("silent", present(s.silent))
	}
	return nil
}

// mayLeaveOut tells why a change that is being committed cannot go on with other members.
func (r *Record) mayLeaveOut(peers []wire.Baseboard, s standing) error {
	if len(missing(peers, both(r.Peers, s.committed))) == 0 && len(peers) >= s.threshold &&
		len(missing(r.Peers, slices.Concat(peers, s.silent, s.lost))) == 0 {
		return nil
	}
	return wire.Errorf(wire.MembershipChangeNoLongerAllowed, "epoch %d is being committed: until this change has ended, only members that are silent or "+
		"have lost their share can be left out, once all others have committed and are %d or more", r.carried(), s.threshold)
}

// bind takes the epoch that is being committed for the last committed one.
func (r *Record) bind() {
	r.LastCommitted = new(r.Epoch)
	if c := r.Change; c != nil {
		c.Bound, c.Holders, c.Started = true, r.Peers, nil
	}
}

// given is how many subnets were ever given.
func (r *Record) given() int { return max(r.Subnets, len(r.Sleds)) }

// seat makes the peers the members: new ones get an id and the next subnet, and all others that were asked are to forget the rack.
func (r *Record) seat(ids []string) {
	var sleds []Sled
	members, given := r.Members(), r.given()
	for i, b := range r.Peers {
		if at := slices.Index(members, b); at >= 0 {
			sleds = append(sleds, r.Sleds[at])
			continue
		}
		given++
		subnet, err := rackconfig.SledSubnet(r.RackSubnet, given)
		if err != nil {
			r.Change, r.State, r.Message = nil, Failed, fmt.Sprintf("the rack subnet has no room: %v", err)
			return
		}
		sleds = append(sleds, Sled{Baseboard: b, ID: ids[i], Subnet: wire.Subnet{Net: subnet}})
	}
	r.unhost(func(h Hive) bool { return !slices.Contains(r.Peers, h.Sled) })
	if r.Sleds = sleds; r.Change != nil {
		r.Subnets, r.Expunged = given, missing(r.Known, either(r.Peers, r.Left))
	}
}

// started tells whether a sled need not be told to start.
func (r *Record) started(s Sled) bool {
	return s.Started && (r.Change == nil || slices.Contains(r.Change.Started, s.Baseboard))
}

// returning are peers that were left out once, and must forget that before they get a share.
func (r *Record) returning() []wire.Baseboard { return both(r.Peers, either(r.Expunged, r.Left)) }

// Dismiss tells sleds that are no members to forget the rack.
func (r *Record) Dismiss(sleds []wire.Baseboard) []Ask {
	return Each(sleds, wire.SledReset, wire.SledForget{RackID: r.RackID, Epoch: *r.LastCommitted})
}

// Stray tells whether a sled that says it is of the rack is to forget it.
func (r *Record) Stray(b wire.Baseboard) bool {
	if r.Unchangeable() != nil || slices.Contains(r.Peers, b) {
		return false
	}
	return !r.changes(wire.ChangeMembers) || !slices.Contains(r.Known, b) || slices.Contains(r.Expunged, b) || slices.Contains(r.Left, b)
}

// forgot tells whether a sled has nothing of the rack any more.
func (a Answer) forgot() bool {
	return a.Op == wire.SledReset && (a.Err == nil || a.Err.Code == wire.WrongRack)
}

// Dismissed takes what sleds answered that were told to forget the rack when its record was base.
func (r *Record) Dismissed(base *Record, answers []Answer) (changed bool) {
	if r.RackID != base.RackID || r.Turn != base.Turn || r.Resetting {
		return false
	}
	for _, a := range answers {
		if from := []wire.Baseboard{a.From}; a.forgot() && slices.Contains(r.Expunged, a.From) {
			r.Expunged, r.Known, r.Left = missing(r.Expunged, from), missing(r.Known, from), either(r.Left, from)
			changed = true
		}
	}
	return changed
}

// dismissals takes those out of the answers of a step. goesOn tells that no peer had to forget first.
func (r *Record) dismissals(answers []Answer) (rest []Answer, problems []sledProblem, goesOn bool) {
	goesOn = len(r.returning()) == 0
	r.Dismissed(r, answers)
	for _, a := range answers {
		switch {
		case a.Op != wire.SledReset:
			rest = append(rest, a)
		case !slices.Contains(r.Peers, a.From):
		case a.forgot():
			r.Left = missing(r.Left, []wire.Baseboard{a.From})
		default:
			problems = append(problems, sledProblem{a.From, "was left out of this rack once, and must forget it first: " + clipped(a.Err)})
		}
	}
	return rest, problems, goesOn
}
