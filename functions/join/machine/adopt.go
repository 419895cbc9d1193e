package machine

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"muster/functions/join/quorum"
	"muster/functions/join/rackconfig"
	"muster/wire"
)

// This file rebuilds a rack's record from the sleds' replies to [wire.SledRackState].

// Adoption is an adopt request, evaluated against a snapshot of the record.
type Adoption struct {
	// Network is the newest confirmed config of any member. It is nil if the record's config is newer.
	Network *wire.RackNetwork
	// Highest is the highest generation that the record or any member has had.
	Highest uint64
	// Disputed means that some member runs a different config under Network.Generation, or a trial
	// that the record cannot confirm. Network then needs a generation above Highest.
	Disputed bool

	base    *Record               // the snapshot
	own     *Record               // base, or the start of a new record if base is not that of this rack ID
	config  *quorum.Configuration // of the adopted epoch
	replies []SledReply           // the successful replies
}

// Adopt decides which epoch and network config the rack with ids.RackID continues with.
//
// The newest epoch that a sled or the record knows as committed wins, provided that a threshold of
// its members report the same configuration. Otherwise Adopt fails, because continuing with an
// older epoch loses a secret. With force it takes the highest epoch that a threshold report.
func Adopt(base *Record, ids Fresh, replies []SledReply, force bool) (*Adoption, error) {
	a := &Adoption{base: base, own: base}
	if base.RackID != ids.RackID {
		if base.Epoch != 0 && !base.dissolved(replies) {
			return nil, wire.Invalid("rack_id", "this name belongs to the rack %s; adopt %s under another name", base.RackID, ids.RackID)
		}
		a.own = &Record{Kind: cmp.Or(base.Kind, ByJoin), ID: cmp.Or(base.ID, ids.ID), RackID: ids.RackID}
	}
	a.replies = slices.DeleteFunc(slices.Clone(replies), func(s SledReply) bool { return s.State == nil })
	if err := a.chooseEpoch(force); err != nil {
		return nil, err
	}
	a.chooseNetwork()
	if a.Network == nil && !base.Exists() {
		return nil, wire.Errorf(wire.MultirackJoinNotStarted, "no sled has a network config yet; send the rack's start request again, and then adopt it")
	}
	for _, s := range a.members() {
		if s.Start != nil && subnetNumber(a.Subnet(), s.Start.Subnet) == 0 {
			return nil, wire.Invalid("rack_id", "the subnet of sled %s is outside the rack_subnet %s", s.Identity.Baseboard, a.Subnet())
		}
	}
	return a, nil
}

// dissolved reports whether so many members have left the rack that the others, silent ones included,
// cannot recover its secret. Its record can then be replaced.
func (r *Record) dissolved(replies []SledReply) bool {
	h := r.classifyHolders(replies)
	return len(r.committedMembers())-len(h.lost) < h.threshold
}

// states returns the replies of the sleds that belong to the rack.
func (a *Adoption) states() (all []*quorum.RackState) {
	for _, s := range a.replies {
		if a.own.owns(s.Identity) {
			all = append(all, s.State)
		}
	}
	return all
}

// holders returns the replies of the members of c that hold a share of it.
func (a *Adoption) holders(c *quorum.Configuration) []*quorum.RackState {
	return slices.DeleteFunc(a.states(), func(s *quorum.RackState) bool {
		_, member := c.ShareDigest(s.Identity.Baseboard)
		return !member || !slices.ContainsFunc(s.Epochs, func(e quorum.HeldEpoch) bool { return e.Config.Equal(*c) })
	})
}

// members returns the replies of the adopted epoch's members that still belong to the rack.
func (a *Adoption) members() []*quorum.RackState {
	return slices.DeleteFunc(a.states(), func(s *quorum.RackState) bool {
		return !slices.Contains(a.config.Baseboards(), s.Identity.Baseboard)
	})
}

// silent returns the given sleds that did not reply.
func (a *Adoption) silent(sleds []wire.Baseboard) []wire.Baseboard {
	return slices.DeleteFunc(sleds, func(b wire.Baseboard) bool {
		return slices.ContainsFunc(a.replies, func(s SledReply) bool { return s.From == b })
	})
}

func (a *Adoption) chooseEpoch(force bool) error {
	var configs []*quorum.Configuration // highest epoch first
	newest := a.own.committedEpoch()
	for _, s := range a.states() {
		for _, e := range s.Epochs {
			if e.Config.Validate() != nil || e.Config.RackID != a.own.RackID || slices.ContainsFunc(configs, func(c *quorum.Configuration) bool { return c.Equal(e.Config) }) {
				continue
			}
			configs = append(configs, &e.Config)
		}
		newest = max(newest, epochOrZero(s.Identity.CommittedEpoch))
	}
	slices.SortStableFunc(configs, func(x, y *quorum.Configuration) int { return cmp.Compare(y.Epoch, x.Epoch) })
	recoverable := func(c *quorum.Configuration) bool { return len(a.holders(c)) >= c.Threshold }
	var missing []wire.Baseboard
	for _, c := range configs {
		silent := a.silent(c.Baseboards())
		switch {
		case c.Epoch > newest && !force && a.mayBeInUse(c):
			return errTooFewToAdopt(silent, false)
		case c.Epoch == newest && recoverable(c):
			a.config = c
			return nil
		case c.Epoch == newest:
			missing = silent
		}
	}
	if i := slices.IndexFunc(configs, recoverable); force && i >= 0 {
		a.config = configs[i]
		return nil
	}
	if missing == nil {
		missing = a.silent(a.own.Participants())
	}
	return errTooFewToAdopt(missing, force || newest == 0)
}

// mayBeInUse reports whether silent members may have committed c and used its secret, although no
// sled that replied has committed it. A blank member is no evidence against that, because it may have
// been reinstalled since. A member that has kept its state without preparing c is.
func (a *Adoption) mayBeInUse(c *quorum.Configuration) bool {
	holders := a.holders(c)
	skipped := slices.ContainsFunc(a.states(), func(s *quorum.RackState) bool {
		_, member := c.ShareDigest(s.Identity.Baseboard)
		return member && s.HighestEpoch < c.Epoch
	})
	return !skipped && len(holders) < c.Threshold && len(holders)+len(a.silent(c.Baseboards())) >= c.Threshold
}

// errTooFewToAdopt names the sleds that might help. final means that force cannot.
func errTooFewToAdopt(silent []wire.Baseboard, final bool) error {
	text := "too few sleds respond with a share of the rack's secret. "
	if len(silent) > 0 {
		text += fmt.Sprintf("Start %v, with a new --token if a restore has lost their users, and upgrade those of an older release. Only if they are gone for good, ", silent)
	} else {
		text += "Unless sleds that enrolled after a restored backup have yet to connect, "
	}
	if final {
		text += "the secret is lost, and the rack must be reset"
	} else {
		text += "use force to give up the newest secret for an earlier one"
	}
	return wire.Errorf(wire.TooFewMembers, "%s", text).With("silent", nonNil(silent)).With("outcome", wire.NotApplied)
}

// chooseNetwork trusts a single member, because a config reaches a sled without a trial only after
// it was confirmed.
func (a *Adoption) chooseNetwork() {
	a.Highest = a.base.HighestGeneration()
	for _, s := range a.members() {
		a.Highest = max(a.Highest, s.Identity.ConfirmedGeneration, s.Identity.TriedGeneration)
		switch n := s.Network; {
		case n == nil || n.Config == nil || n.Generation < a.own.Accepted:
		case a.Network == nil || n.Generation > a.Network.Generation:
			a.Network, a.Disputed = n, false
		case n.Generation == a.Network.Generation && !rackconfig.Same(n.Config, a.Network.Config):
			a.Disputed = true
		}
	}
	a.Disputed = a.Disputed || slices.ContainsFunc(a.members(), func(s *quorum.RackState) bool {
		return s.Identity.NetworkGeneration > s.Identity.ConfirmedGeneration
	})
}

// Subnet returns the rack's subnet.
func (a *Adoption) Subnet() string {
	if a.Network == nil {
		return a.base.RackSubnet
	}
	return rackconfig.Normal(&wire.JoinRequest{RackNetworkConfig: a.Network.Config}).RackNetworkConfig.RackSubnet
}

// subnetNumber returns the position of a sled's subnet in the rack's, from 1, or 0 if it has none.
func subnetNumber(rack string, sled wire.Subnet) int {
	p, err := netip.ParsePrefix(sled.Net)
	if err != nil {
		return 0
	}
	n := int(p.Addr().As16()[7])
	if net, err := rackconfig.SledSubnet(rack, n); err != nil || net != sled.Net {
		return 0
	}
	return n
}

// Needed reports whether Apply would change the record.
func (a *Adoption) Needed() bool {
	return a.own != a.base || a.base.Resetting || a.base.committedEpoch() != a.config.Epoch || a.base.Behind(a.replies) != nil
}

// Apply rebuilds r, and reports whether it changed. generation is the one under which a.Network is
// stored, or 0 if that is nil. The rack counts as joined afterwards. If the sleds were in the
// middle of a change, a new epoch for the adopted members ends it. Apply returns ErrMoved if r has
// changed since the snapshot.
func (a *Adoption) Apply(r *Record, generation uint64) (bool, error) {
	if b := a.base; r.ID != b.ID || r.RackID != b.RackID || r.Turn != b.Turn || r.Epoch != b.Epoch || r.committedEpoch() != b.committedEpoch() ||
		r.Accepted != b.Accepted || r.Resetting != b.Resetting || len(r.Sleds) != len(b.Sleds) {
		return false, ErrMoved
	}
	if !a.Needed() {
		return false, nil
	}
	old, peers := a.own, a.config.Baseboards()
	next := &Record{
		Kind: old.Kind, ID: old.ID, RackID: old.RackID, Peers: peers, Known: union(subtract(old.Known, old.Unseen), peers), RackSubnet: a.Subnet(),
		Accepted: cmp.Or(generation, r.Accepted), Written: old.Written, Sealed: old.Kind == ByJoin, Completed: old.Completed,
		Epoch: max(old.Epoch, a.config.Epoch), LastCommitted: new(a.config.Epoch), Turn: r.Turn + 1, Left: subtract(old.Left, peers), Hives: slices.Clone(r.Hives), Rest: r.Rest,
	}
	if next.State = next.finalState(); old.Sealed && !old.Joined() {
		next.Completed = new(old.Accepted) // the complete request had fixed it
	}
	if a.Highest > next.Accepted {
		next.Tried = a.Highest
	}
	for _, s := range a.states() {
		next.Known, next.Epoch = union(next.Known, []wire.Baseboard{s.Identity.Baseboard}), max(next.Epoch, s.HighestEpoch)
	}
	next.Known = subtract(next.Known, next.Left)
	a.assignSleds(next)
	next.markHivesGone(func(h Hive) bool { return !slices.Contains(peers, h.Sled) })

	unfinished, written := next.Epoch > a.config.Epoch, 0
	for _, s := range a.holders(a.config) {
		unfinished = unfinished || epochOrZero(s.Identity.CommittedEpoch) != a.config.Epoch || !s.Identity.Started
		if id := s.Identity; id.NetworkGeneration == next.Accepted && id.ConfirmedGeneration == next.Accepted {
			written++
		}
	}
	switch {
	case unfinished: // former members keep their shares until the new epoch is committed
		next.beginChange(Change{Kind: wire.ChangeMembers, Former: peers, Holders: peers, Reshare: true}, Starting)
	case written < len(peers):
		next.Expunged = subtract(next.Known, peers)
		next.beginNetworkChange(nil)
	default:
		next.Expunged, next.Written = subtract(next.Known, peers), next.Accepted
	}
	*r = *next
	return true, nil
}

// assignSleds sets the members' IDs and subnets from their start requests, or else from the old
// record. A member that is in neither may have a subnet, so one is reserved for it.
func (a *Adoption) assignSleds(next *Record) {
	sleds, taken := map[wire.Baseboard]Sled{}, map[wire.Subnet]bool{}
	next.Subnets = a.own.subnetsAllocated()
	for _, s := range a.states() {
		if b := s.Identity.Baseboard; s.Start != nil {
			sleds[b], taken[s.Start.Subnet] = Sled{Baseboard: b, ID: s.Start.ID, Subnet: s.Start.Subnet, Started: s.Identity.Started}, true
			next.Subnets = max(next.Subnets, subnetNumber(next.RackSubnet, s.Start.Subnet))
		}
	}
	for _, s := range a.own.Sleds {
		if _, reported := sleds[s.Baseboard]; !reported && !taken[s.Subnet] {
			sleds[s.Baseboard] = s
		}
	}
	for _, b := range next.Peers {
		if s, ok := sleds[b]; ok {
			next.Sleds = append(next.Sleds, s)
		} else if len(a.silent([]wire.Baseboard{b})) > 0 {
			next.Subnets++
		}
	}
}

// recommit is the body of a commit request that overrides a sled's higher epochs.
type recommit struct {
	quorum.Commit

	last uint64 // the epoch that the sled has last committed
}

// Headers returns the NATS headers to send with the request.
func (c recommit) Headers() map[string]string {
	return map[string]string{wire.HeaderLastCommitted: strconv.FormatUint(c.last, 10)}
}

// Commits returns the requests that make the adopted epoch the last committed one on every sled
// that holds a share of it, or has committed a higher one. They are sent after Apply's result is
// stored.
func (a *Adoption) Commits() (requests []SledRequest) {
	holders := a.holders(a.config)
	for _, s := range a.states() {
		if last := epochOrZero(s.Identity.CommittedEpoch); last > a.config.Epoch || last < a.config.Epoch && slices.Contains(holders, s) {
			requests = append(requests, SledRequest{s.Identity.Baseboard, wire.SledCommit, recommit{quorum.Commit{RackID: a.own.RackID, Epoch: a.config.Epoch}, last}})
		}
	}
	return requests
}
