package machine

import (
	"cmp"
	"slices"
	"time"

	"muster/functions/join/quorum"
	"muster/wire"
)

// Absorb takes the answers to what was planned on base into r, which may be newer: what another driver or an operator
// changed meanwhile stays, and answers that belong to what is no more are dropped. ids are for sleds, one each; age is
// for how long the same was asked in vain. It tells whether r is another record now.
func Absorb(base, r *Record, answers []Answer, now time.Time, ids []string, age time.Duration) bool {
	before := r.Clone()
	if r.Resetting || r.RackID != base.RackID || r.Epoch != base.Epoch || !slices.Equal(r.Peers, base.Peers) {
		return false
	}
	if r.Turn != base.Turn || base.Change != nil && r.State != base.State {
		return false
	}
	if r.Expire(now) {
		return true
	}
	answers, problems, goesOn := r.dismissals(answers)
	for _, a := range answers {
		if a.Err != nil && (a.Op != wire.SledIdentity || base.State != Preparing && a.Others.First == "") { // see unprepared and choose
			problems = append(problems, sledProblem{a.From, clipped(a.Err)})
		}
	}
	switch r.State {
	case Requested, Starting:
		r.State = Starting
		if goesOn {
			problems = append(problems, r.choose(answers)...)
		}
	case Reconfiguring, Preparing:
		problems = append(problems, r.coordinate(answers, now, age)...)
		if r.Change == nil || base.State == Preparing {
			problems = append(problems, r.unprepared(answers)...)
		}
	case Committing:
		r.commit(answers, ids)
		if age >= lostAfter {
			r.carryOver(answers)
		}
	case StartingAgents:
		r.start(answers)
	case ConfiguringNetwork, AwaitingConfirmation:
		if r.Change != nil {
			r.reconfigured(answers, now)
		} else if base.State == ConfiguringNetwork && base.Accepted == r.Accepted {
			r.configured(base, answers, age)
		}
	case AwaitingCompletion, Completed, Initialized, Failed, InvalidMembershipSize, Uninitialized:
		return false
	}
	if r.State != before.State {
		problems = nil // they were of the stage that is over
	}
	r.Problems = append(problems, r.refusals(problems, answers)...)
	if !news(before, r, age) {
		*r = *before
		return false
	}
	return true
}

// How long the same must have been asked in vain until it is written that something stands against a sled, and until other
// words for it are; and until what a sled lost is believed to be lost.
const (
	problemAfter = 200 * time.Millisecond
	restateAfter = 5 * time.Second
	lostAfter    = 3 * time.Second
)

// acksAfter is how often a change writes down how far its coordinator is.
const acksAfter = time.Second

// news tells whether what the sleds answered is worth a revision. Progress is, at once. What stands against a sled is once
// it has stood for a moment, and other words for it are after a while: else a sled that fails in ever new words would have
// the record written, and itself asked, as fast as it answers.
func news(before, r *Record, age time.Duration) bool {
	switch {
	case sameRecord(before, r):
		return false
	case r.Change != nil && (r.State == Reconfiguring || r.State == Preparing) && age < acksAfter &&
		r.State == before.State && r.Told == before.Told && r.watched() == before.watched():
		return false
	case !sameRecord(before.silenced(), r.silenced()):
		return true
	case slices.Equal(before.troubled(), r.troubled()):
		return age >= restateAfter
	}
	return age >= problemAfter
}

// silenced is the record without what stands against sleds.
func (r *Record) silenced() *Record {
	c := r.Clone()
	c.Problems = nil
	for i := range c.Sleds {
		c.Sleds[i].LastError = ""
	}
	return c
}

// troubled are the sleds that something stands against, in order.
func (r *Record) troubled() []wire.Baseboard {
	var all []wire.Baseboard
	for _, p := range r.Problems {
		all = append(all, p.Baseboard)
	}
	slices.SortFunc(all, wire.Baseboard.Compare)
	return all
}

// choose makes the first peer that answers the coordinator of the next epoch; of those that failed as one, who did so least.
// While one of them is another rack's no epoch is begun: it could not end, and would bind the others, of which nothing is
// asked yet, to this rack.
func (r *Record) choose(answers []Answer) (problems []sledProblem) {
	var able, unable []wire.Baseboard
	epoch := r.Epoch
	for _, a := range answers {
		if a.Others.First != "" && (a.Identity == nil || a.Identity.RackID == nil) {
			problems = append(problems, namedFirst(a))
			continue
		}
		if a.Op != wire.SledIdentity || a.Identity == nil {
			continue
		}
		id := a.Identity
		if r.foreign(id) {
			problems = append(problems, foreignTo(a))
			continue
		}
		for _, seen := range []*uint64{id.PreparedEpoch, id.CommittedEpoch} {
			if seen != nil {
				epoch = max(epoch, *seen)
			}
		}
		if r.mayCoordinate(id) {
			able = append(able, a.From)
		} else {
			unable = append(unable, a.From)
		}
	}
	switch {
	case len(able) == 0 && r.LastCommitted != nil:
		return append(problems, against(unable, "its last committed epoch is not %d, the rack's, whose secret must be carried on; "+
			"include a sled that has committed that one and answers", *r.LastCommitted)...)
	case len(able) == 0 || len(problems) > 0:
		return problems
	case epoch >= quorum.MaxEpoch:
		return against(able, "no epoch can follow %d; reset the rack", epoch)
	}
	if r.Coordinator != nil && len(able) > 1 { // it was silent or useless just now
		able = slices.DeleteFunc(able, func(b wire.Baseboard) bool { return b == *r.Coordinator })
	}
	first := slices.MinFunc(able, func(a, b wire.Baseboard) int { return cmp.Or(r.failed(a)-r.failed(b), a.Compare(b)) })
	r.Coordinator, r.Epoch = &first, epoch+1
	r.Told, r.SilentSince, r.Config, r.Acked, r.Committed = false, nil, nil, nil, nil
	r.State = Reconfiguring
	for _, p := range r.Peers {
		if !slices.Contains(r.Known, p) {
			r.Known = append(r.Known, p)
		}
	}
	return nil
}

// mayCoordinate tells whether a sled can make the next epoch: it is not another rack's, and it knows the last committed
// secret, which the next one must carry on.
func (r *Record) mayCoordinate(id *wire.Identity) bool {
	if r.foreign(id) {
		return false
	}
	return r.LastCommitted == nil || id.CommittedEpoch != nil && *id.CommittedEpoch == *r.LastCommitted
}

// foreign tells whether a sled is another rack's.
func (r *Record) foreign(id *wire.Identity) bool { return id.RackID != nil && *id.RackID != r.RackID }

// coordinate takes the coordinator's answer.
func (r *Record) coordinate(answers []Answer, now time.Time, age time.Duration) (problems []sledProblem) {
	for _, a := range answers {
		if r.Coordinator == nil || a.From != *r.Coordinator || a.Op == wire.SledIdentity {
			continue
		}
		useful, problem := true, ""
		switch {
		case a.Silent, a.Err != nil && a.Err.Code == wire.DeadlineExceeded: // a slow one is done when it is asked again
			useful = false
		case a.Err != nil && a.Op == wire.SledCoordinatorStatus && a.Err.Code == wire.NotCoordinator,
			a.Err != nil && a.Op == wire.SledReconfigure:
			r.SilentSince = nil
			r.handOver(clipped(a.Err)) // it cannot; a higher epoch with another one, or later with it, can
			continue
		case a.Err != nil:
			useful = a.Err.Code.Retryable() // it is at work, or says that it cannot be now
			problem = clipped(a.Err)
		case a.Op == wire.SledReconfigure:
			r.Told = true
		case a.Op == wire.SledCoordinatorStatus:
			if problem = r.prepared(a.Status); problem != "" {
				problems = append(problems, sledProblem{a.From, problem})
				useful = false
			}
		}
		if r.heard(useful, now, age) {
			r.handOver(problem)
		}
	}
	return problems
}

// heard notes whether the coordinator gave a useful answer. One that gives none for a while is to be replaced, whether it is
// silent or talks nonsense. For how long is told by one replica's own watch, by how long it has asked in vain: what clocks
// show may be stepped, and differs between replicas.
func (r *Record) heard(useful bool, now time.Time, age time.Duration) (replace bool) {
	switch {
	case useful:
		r.SilentSince = nil
	case r.SilentSince == nil:
		at := now.UTC()
		r.SilentSince = &at
	default:
		return age >= coordinatorSilence
	}
	return false
}

// watched tells whether the coordinator is silent and may have to be replaced.
func (r *Record) watched() bool {
	return (r.State == Reconfiguring || r.State == Preparing) && r.SilentSince != nil
}

// handOver gives the epoch up because of its coordinator: the next one is above it, with another if one answers. problem is what
// it said, "" for nothing.
func (r *Record) handOver(problem string) {
	i := slices.IndexFunc(r.Failures, func(f failure) bool { return f.Baseboard == *r.Coordinator })
	if i < 0 {
		i, r.Failures = len(r.Failures), append(r.Failures, failure{})
	}
	r.Failures[i] = failure{sledProblem{*r.Coordinator, problem}, r.Failures[i].Times + 1}
	r.Told, r.Config, r.Acked = false, nil, nil
	r.State = Starting
}

// failed is how often a sled has failed as a coordinator since one last made a configuration.
func (r *Record) failed(b wire.Baseboard) int {
	for _, f := range r.Failures {
		if f.Baseboard == b {
			return f.Times
		}
	}
	return 0
}

// refused tells whether an epoch was given up just now because its coordinator refused it, and not after a while of silence.
func (r *Record) refused() bool {
	return r.State == Starting && r.Coordinator != nil && r.SilentSince == nil
}

// prepared takes how far the coordinator has come. A configuration is taken once for each epoch, and only if it is the
// one that was asked for.
func (r *Record) prepared(s *quorum.CoordinatorStatus) (problem string) {
	c := &s.Config
	switch {
	case c.RackID != r.RackID || c.Epoch != r.Epoch:
		return "its configuration is of another epoch"
	case c.Validate() != nil:
		return "its configuration is not valid"
	case c.Coordinator != *r.Coordinator || c.Threshold != quorum.Threshold(len(r.Peers)) || !slices.Equal(c.Baseboards(), r.Peers):
		return "its configuration is not the one that was asked for"
	case r.Config != nil && !r.Config.Equal(*c):
		return "it has two configurations for one epoch"
	}
	r.Config, r.State, r.Failures = c, Preparing, nil
	var all bool
	// A coordinator that was restarted does not know any more who had which keys. With the commit keys are settled, so it must
	// first have brought all to all.
	if r.Acked, all = r.together(r.Acked, s.AckedPrepares); all {
		r.State = Committing
	}
	return ""
}

// together takes those that have acked just now into those that have so far, and tells whether all peers have just now. That each
// has at some time is not enough: then those that have not just now are awaited again.
func (r *Record) together(soFar, now []wire.Baseboard) (acked []wire.Baseboard, all bool) {
	awaited := missing(r.Peers, now)
	acked = missing(r.Peers, missing(awaited, soFar))
	if len(acked) == len(r.Peers) {
		acked = missing(r.Peers, awaited)
	}
	return acked, len(awaited) == 0
}

// acks is together for what sleds answer themselves. One that says that it has lost what it acked counts no more.
func (r *Record) acks(soFar []wire.Baseboard, answers []Answer, op string) (acked []wire.Baseboard, all bool) {
	var now, lost []wire.Baseboard
	for _, a := range answers {
		switch {
		case a.Op != op:
		case a.Err == nil:
			now = append(now, a.From)
		case a.lost():
			lost = append(lost, a.From)
		}
	}
	return r.together(missing(soFar, lost), now)
}

// commit takes acks of commits. When all have committed, each sled gets its id and its subnet, for good.
func (r *Record) commit(answers []Answer, ids []string) {
	var all bool
	if r.Committed, all = r.acks(r.Committed, answers, wire.SledCommit); !all || len(ids) < len(r.Peers) {
		return
	}
	r.bind()
	r.State = StartingAgents
	r.seat(ids)
}

// carryOver begins another epoch with the same sleds when one of them has lost its store since it acked its prepare: what
// it lost is gone, and it can never commit. Enough others must have, as for a correction.
func (r *Record) carryOver(answers []Answer) {
	lost := func(a Answer) bool { return a.Op == wire.SledCommit && a.Err != nil && a.Err.Code == wire.NotPrepared }
	if r.State != Committing || !r.canFollow() || !slices.ContainsFunc(answers, lost) {
		return
	}
	before := r.Coordinator
	r.bind()
	r.restart()
	r.State, r.Coordinator = Starting, before
}

// configured takes acks of the network config. One may have answered long before another. So once all have it they are asked again,
// and must have it still.
func (r *Record) configured(base *Record, answers []Answer, age time.Duration) {
	network, all := r.acks(r.Network, answers, wire.SledNetwork)
	r.noteLost(answers)
	switch {
	case all && base.Again, age >= awayAfter && r.completeWithout(answers):
		r.written()
	case all:
		r.Network, r.Again = nil, true // a replica of an older version asks those that are missing
	default:
		r.Network, r.Again = network, false
	}
}

// start takes acks of starts, and shows why the others have not.
func (r *Record) start(answers []Answer) {
	all := true
	for i := range r.Sleds {
		s := &r.Sleds[i]
		for _, a := range answers {
			if a.From != s.Baseboard || a.Op != wire.SledStart {
				continue
			}
			if a.Err == nil {
				s.Started, s.LastError = true, ""
				if c := r.Change; c != nil {
					c.Started = either(c.Started, []wire.Baseboard{a.From})
				}
			} else {
				s.LastError = clipped(a.Err)
			}
		}
		all = all && r.started(*s)
	}
	if all {
		r.State = ConfiguringNetwork
	}
}

// sameRecord tells whether two records say the same.
func sameRecord(a, b *Record) bool { return string(encodeRecord(a)) == string(encodeRecord(b)) }
