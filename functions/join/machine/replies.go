package machine

import (
	"slices"
	"time"

	"muster/wire"
)

// ApplyReplies applies the sleds' replies to the record r, advances the state, and reports whether
// r changed. The replies belong to one round of requests, which Plan returned for base, an earlier
// copy of the record. If r is newer than base, concurrent changes are preserved and obsolete
// replies are ignored.
//
// In state Committing, ids must hold one unused sled ID per peer. age is how long the same requests
// have been retried without a change to the record.
func ApplyReplies(base, r *Record, replies []SledReply, now time.Time, ids []string, age time.Duration) bool {
	before := r.Clone()
	if r.Resetting || r.RackID != base.RackID || r.Epoch != base.Epoch || !slices.Equal(r.Peers, base.Peers) {
		return false
	}
	// Ignore the replies if a Change has begun or was replaced since base (either increments Turn),
	// or if base's Change has since moved to another state.
	if r.Turn != base.Turn || base.Change != nil && r.State != base.State {
		return false
	}
	if r.Expire(now) { // an unconfirmed network config timed out
		return true
	}
	// A peer that was removed from this rack earlier must erase its old state before a coordinator
	// is chosen.
	replies, problems, mayChoose := r.applyResetReplies(replies)
	for _, a := range replies {
		// Record each error as a problem, except for two kinds of failed identity request that get
		// their problem below: from prepareProblems in state Preparing, and from chooseCoordinator
		// if another rack has a prior claim on the sled.
		if a.Err != nil && (a.Op != wire.SledIdentity || base.State != Preparing && a.Others.First == "") {
			problems = append(problems, sledProblem{a.From, clipError(a.Err)})
		}
	}
	switch r.State {
	case Requested, Starting:
		r.State = Starting
		if mayChoose {
			problems = append(problems, r.chooseCoordinator(replies)...)
		}
	case Reconfiguring, Preparing:
		problems = append(problems, r.applyCoordinatorReply(replies, now, age)...)
		if r.Change == nil || base.State == Preparing {
			problems = append(problems, r.prepareProblems(replies)...)
		}
	case Committing:
		r.applyCommitReplies(replies, ids)
		if age >= lostShareDelay {
			r.restartIfShareLost(replies)
		}
	case StartingAgents:
		r.applyStartReplies(replies)
	case ConfiguringNetwork, AwaitingConfirmation:
		if r.Change != nil {
			r.applyChangeNetworkReplies(replies, now)
		} else if base.State == ConfiguringNetwork && base.Accepted == r.Accepted { // same desired network config
			r.applyNetworkReplies(base, replies, age)
		}
	case AwaitingCompletion, Completed, Initialized, Failed, InvalidMembershipSize, Uninitialized:
		return false
	}
	if r.State != before.State {
		problems = nil // the problems belonged to the previous state
	}
	r.Problems = append(problems, r.coordinatorProblems(problems, replies)...)
	if !shouldStore(before, r, age) {
		*r = *before
		return false
	}
	return true
}

// Thresholds for the age parameter of ApplyReplies.
const (
	newProblemDelay  = 200 * time.Millisecond // before storing that the set of sleds with problems changed
	problemTextDelay = 5 * time.Second        // before storing a change in only the text of a problem
	lostShareDelay   = 3 * time.Second        // before treating a sled's key share as lost
	ackProgressDelay = time.Second            // before storing that only some peers acked a membership change's prepare
)

// shouldStore reports whether the difference between before and r justifies a new revision.
// Progress is normally stored immediately, and problems only after a delay. Every revision triggers
// a new round of requests, so without the delay a sled whose error text varies would cause a busy
// loop.
func shouldStore(before, r *Record, age time.Duration) bool {
	switch {
	case sameRecord(before, r):
		return false
	// During a membership change, delay the write so that one revision covers several prepare acks.
	// Do not delay it if the state has changed, if the coordinator has accepted the epoch, or if
	// the coordinator has stopped or resumed giving usable replies.
	case r.Change != nil && (r.State == Reconfiguring || r.State == Preparing) && age < ackProgressDelay &&
		r.State == before.State && r.Told == before.Told && r.coordinatorSuspect() == before.coordinatorSuspect():
		return false
	case !sameRecord(before.withoutProblems(), r.withoutProblems()):
		return true
	case slices.Equal(before.sledsWithProblems(), r.sledsWithProblems()):
		return age >= problemTextDelay
	}
	return age >= newProblemDelay
}

// withoutProblems returns a copy of r without per-sled problems and errors.
func (r *Record) withoutProblems() *Record {
	c := r.Clone()
	c.Problems = nil
	for i := range c.Sleds {
		c.Sleds[i].LastError = ""
	}
	return c
}

// sledsWithProblems returns the sleds listed in r.Problems, sorted.
func (r *Record) sledsWithProblems() []wire.Baseboard {
	var all []wire.Baseboard
	for _, p := range r.Problems {
		all = append(all, p.Baseboard)
	}
	slices.SortFunc(all, wire.Baseboard.Compare)
	return all
}

// mergeAcks returns the peers that acked in earlier rounds or in the current round. all reports
// whether every peer acked in the current round, which is required to advance the state. If the
// peers have all acked, but in different rounds, only the current round's acks are returned.
// Otherwise the record would show no pending peer although the state cannot advance.
func (r *Record) mergeAcks(earlier, current []wire.Baseboard) (acked []wire.Baseboard, all bool) {
	pending := subtract(r.Peers, current)
	acked = subtract(r.Peers, subtract(pending, earlier))
	if len(acked) == len(r.Peers) {
		acked = subtract(r.Peers, pending)
	}
	return acked, len(pending) == 0
}

// collectAcks calls mergeAcks with the successful replies to op. It drops the earlier ack of any
// sled that reports having lost its state.
func (r *Record) collectAcks(earlier []wire.Baseboard, replies []SledReply, op string) (acked []wire.Baseboard, all bool) {
	var current, lost []wire.Baseboard
	for _, a := range replies {
		switch {
		case a.Op != op:
		case a.Err == nil:
			current = append(current, a.From)
		case a.reportsLostState():
			lost = append(lost, a.From)
		}
	}
	return r.mergeAcks(subtract(earlier, lost), current)
}

// applyCommitReplies records which peers committed the epoch. Once all have, it assigns each new
// member a permanent ID from ids and a subnet.
func (r *Record) applyCommitReplies(replies []SledReply, ids []string) {
	var all bool
	if r.Committed, all = r.collectAcks(r.Committed, replies, wire.SledCommit); !all || len(ids) < len(r.Peers) {
		return
	}
	r.markEpochCommitted()
	r.State = StartingAgents
	r.admitPeers(ids)
}

// restartIfShareLost starts a new epoch with the same peers if a peer lost its key share between
// prepare and commit, because that peer can never commit the current epoch. It does nothing until
// enough other peers have committed the current epoch to keep its secret recoverable.
func (r *Record) restartIfShareLost(replies []SledReply) {
	lost := func(a SledReply) bool {
		return a.Op == wire.SledCommit && a.Err != nil && a.Err.Code == wire.NotPrepared
	}
	if r.State != Committing || !r.canSupersedeEpoch() || !slices.ContainsFunc(replies, lost) {
		return
	}
	previous := r.Coordinator
	r.supersedeEpoch()
	r.restartQuorum()
	r.State, r.Coordinator = Starting, previous
}

// applyNetworkReplies records in r.Network which peers wrote the network config during a join. The
// state advances only after two consecutive rounds in which all peers ack, because a sled that
// replied early in the first round may have lost its state while another was still writing. r.Again
// is set during the second round. As an exception, the state also advances once age reaches
// silentSledTimeout if every sled wrote the config earlier, enough of them acked in this round, and
// the rest merely did not reply.
func (r *Record) applyNetworkReplies(base *Record, replies []SledReply, age time.Duration) {
	network, all := r.collectAcks(r.Network, replies, wire.SledNetwork)
	r.updateLost(replies)
	switch {
	case all && base.Again, age >= silentSledTimeout && r.canCompleteWithoutSilent(replies):
		r.markNetworkWritten()
	case all:
		// Clear the acks, or an older Muster release would skip these peers in the second round.
		r.Network, r.Again = nil, true
	default:
		r.Network, r.Again = network, false
	}
}

// applyStartReplies records which sled agents started and why the others did not, and advances the
// state once all have started.
func (r *Record) applyStartReplies(replies []SledReply) {
	all := true
	for i := range r.Sleds {
		s := &r.Sleds[i]
		for _, a := range replies {
			if a.From != s.Baseboard || a.Op != wire.SledStart {
				continue
			}
			if a.Err == nil {
				s.Started, s.LastError = true, ""
				if c := r.Change; c != nil {
					c.Started = union(c.Started, []wire.Baseboard{a.From})
				}
			} else {
				s.LastError = clipError(a.Err)
			}
		}
		all = all && r.agentStarted(*s)
	}
	if all {
		r.State = ConfiguringNetwork
	}
}

// sameRecord reports whether two records have the same encoding.
func sameRecord(a, b *Record) bool { return string(encodeRecord(a)) == string(encodeRecord(b)) }
