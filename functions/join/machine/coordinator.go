package machine

import (
	"cmp"
	"slices"
	"time"

	"muster/functions/join/quorum"
	"muster/wire"
)

// This file chooses, monitors and replaces the coordinator. Every attempt to distribute shares has
// a new epoch. The coordinator reports a quorum configuration, and the epoch is committed once all
// peers have prepared it.

// chooseCoordinator starts the next epoch, given the peers' replies to identity requests. Of the
// eligible peers that replied, it picks the one with the fewest failures as coordinator; ties go to
// the lowest baseboard. The previous coordinator is picked only if no other peer is eligible. If no
// epoch can start, it returns the problems that the replies show, if any.
//
// No epoch starts while a peer belongs to another rack. That epoch could never finish, and it would
// tie the remaining peers to this rack. Nor does one start while a peer is ahead of the record.
func (r *Record) chooseCoordinator(replies []SledReply) (problems []sledProblem) {
	var eligible, ineligible, responded []wire.Baseboard
	epoch := r.Epoch
	for _, a := range replies {
		if !a.Silent {
			responded = append(responded, a.From)
		}
		if a.Others.First != "" && (a.Identity == nil || a.Identity.RackID == nil) {
			problems = append(problems, claimedProblem(a))
			continue
		}
		if a.Op != wire.SledIdentity || a.Identity == nil {
			continue
		}
		id := a.Identity
		if r.inOtherRack(id) {
			problems = append(problems, otherRackProblem(a))
			continue
		}
		if reason := r.aheadBy(id); reason != "" {
			problems = append(problems, sledProblem{a.From, reason})
			continue
		}
		for _, seen := range []*uint64{id.PreparedEpoch, id.CommittedEpoch} {
			if seen != nil {
				epoch = max(epoch, *seen)
			}
		}
		// A coordinator must hold a share of the last committed secret, which the next epoch preserves.
		if r.LastCommitted == nil || id.CommittedEpoch != nil && *id.CommittedEpoch == *r.LastCommitted {
			eligible = append(eligible, a.From)
		} else {
			ineligible = append(ineligible, a.From)
		}
	}
	switch {
	case len(eligible) == 0 && r.LastCommitted != nil:
		return append(problems, problemForEach(ineligible, "has not committed the rack's last committed epoch %d, whose secret must be preserved; "+
			"include a responsive sled that committed it", *r.LastCommitted)...)
	case len(eligible) == 0 || len(problems) > 0:
		return problems
	case epoch >= quorum.MaxEpoch:
		return problemForEach(eligible, "epoch %d is the highest possible; reset the rack", epoch)
	}
	if r.Coordinator != nil && len(eligible) > 1 { // the previous coordinator just failed
		eligible = slices.DeleteFunc(eligible, func(b wire.Baseboard) bool { return b == *r.Coordinator })
	}
	chosen := slices.MinFunc(eligible, func(a, b wire.Baseboard) int { return cmp.Or(r.failureCount(a)-r.failureCount(b), a.Compare(b)) })
	r.Coordinator, r.Epoch = &chosen, epoch+1
	// Clear the previous epoch's progress.
	r.Told, r.SilentSince, r.Config, r.Acked, r.Committed = false, nil, nil, nil, nil
	r.State = Reconfiguring
	r.Unseen = subtract(union(r.Unseen, subtract(r.Peers, r.Known)), responded)
	r.Known = union(r.Known, r.Peers) // a reset of the rack must contact every sled that was ever a peer
	return nil
}

// inOtherRack reports whether the sled identifies itself as part of a different rack.
func (r *Record) inOtherRack(id *wire.Identity) bool {
	return id.RackID != nil && *id.RackID != r.RackID
}

// applyCoordinatorReply records the coordinator's progress. It abandons the epoch if the
// coordinator rejects the epoch, replies that it is not coordinating it, or has timed out. It
// returns a problem if the coordinator's status is invalid. age is how long the record has been
// unchanged.
func (r *Record) applyCoordinatorReply(replies []SledReply, now time.Time, age time.Duration) (problems []sledProblem) {
	for _, a := range replies {
		if r.Coordinator == nil || a.From != *r.Coordinator || a.Op == wire.SledIdentity {
			continue
		}
		usable, problem := true, ""
		switch {
		// A slow coordinator may be done by the next poll.
		case a.Silent, a.Err != nil && a.Err.Code == wire.DeadlineExceeded:
			usable = false
		case a.Err != nil && a.Op == wire.SledCoordinatorStatus && a.Err.Code == wire.NotCoordinator,
			a.Err != nil && a.Op == wire.SledReconfigure:
			r.SilentSince = nil
			r.abandonEpoch(clipError(a.Err)) // retry in a higher epoch, with this sled or another
			continue
		case a.Err != nil:
			usable = a.Err.Code.Retryable() // a retryable error shows that the coordinator is alive
			problem = clipError(a.Err)
		case a.Op == wire.SledReconfigure:
			r.Told = true
		case a.Op == wire.SledCoordinatorStatus:
			if problem = r.applyCoordinatorStatus(a.Status); problem != "" {
				problems = append(problems, sledProblem{a.From, problem})
				usable = false
			}
		}
		if r.trackCoordinatorHealth(usable, now, age) {
			r.abandonEpoch(problem)
		}
	}
	return problems
}

// trackCoordinatorHealth updates r.SilentSince, and reports whether the coordinator has given no
// usable reply for coordinatorTimeout. The first unusable reply sets SilentSince and thus changes
// the record, so from then on age, the time for which the record has been unchanged, measures the
// silence. now minus SilentSince is not used, because wall clocks can jump and differ between
// machines, whereas age is measured within this process.
func (r *Record) trackCoordinatorHealth(usable bool, now time.Time, age time.Duration) (timedOut bool) {
	switch {
	case usable:
		r.SilentSince = nil
	case r.SilentSince == nil:
		r.SilentSince = new(now.UTC())
	default:
		return age >= coordinatorTimeout
	}
	return false
}

// coordinatorSuspect reports whether the coordinator has stopped giving usable replies and may have
// to be replaced.
func (r *Record) coordinatorSuspect() bool {
	return (r.State == Reconfiguring || r.State == Preparing) && r.SilentSince != nil
}

// abandonEpoch counts a failure of the coordinator and returns to state Starting, in which a
// coordinator is chosen for a higher epoch. problem is the coordinator's error, or "" if it did not
// reply.
func (r *Record) abandonEpoch(problem string) {
	i := slices.IndexFunc(r.Failures, func(f coordinatorFailure) bool { return f.Baseboard == *r.Coordinator })
	if i < 0 {
		i, r.Failures = len(r.Failures), append(r.Failures, coordinatorFailure{})
	}
	r.Failures[i] = coordinatorFailure{sledProblem{*r.Coordinator, problem}, r.Failures[i].Times + 1}
	r.Unseen = subtract(r.Unseen, r.Acked)
	r.Told, r.Config, r.Acked = false, nil, nil
	r.State = Starting
}

// failureCount returns how often a sled has failed as coordinator since a coordinator last produced
// a quorum configuration.
func (r *Record) failureCount(b wire.Baseboard) int {
	for _, f := range r.Failures {
		if f.Baseboard == b {
			return f.Times
		}
	}
	return 0
}

// coordinatorRejected reports whether the last epoch was abandoned because its coordinator rejected
// it, as opposed to timing out.
func (r *Record) coordinatorRejected() bool {
	return r.State == Starting && r.Coordinator != nil && r.SilentSince == nil
}

// applyCoordinatorStatus stores the coordinator's quorum configuration and the peers that have
// acked their shares, and advances to Committing once all have. It returns a problem, and changes
// nothing, if the configuration is not the requested one or differs from the one stored for this
// epoch.
func (r *Record) applyCoordinatorStatus(s *quorum.CoordinatorStatus) (problem string) {
	c := &s.Config
	switch {
	case c.RackID != r.RackID || c.Epoch != r.Epoch:
		return "reported a quorum configuration of another epoch or rack"
	case c.Validate() != nil:
		return "reported a quorum configuration that is not valid"
	case c.Coordinator != *r.Coordinator || c.Threshold != quorum.Threshold(len(r.Peers)) || !slices.Equal(c.Baseboards(), r.Peers):
		return "reported a quorum configuration that differs from the requested one"
	case r.Config != nil && !r.Config.Equal(*c):
		return "reported two different quorum configurations for one epoch"
	}
	r.Config, r.State, r.Failures = c, Preparing, nil
	var all bool
	// Along with its share, each member receives the public keys of all members, which a commit
	// makes final. A restarted coordinator loses track of which keys it has delivered, so an ack
	// from before the restart does not prove that the member has the current keys. The commit
	// therefore begins only when a single status lists the acks of all peers.
	if r.Acked, all = r.mergeAcks(r.Acked, s.AckedPrepares); all {
		r.State = Committing
	}
	return ""
}
