package sled

import (
	"context"
	"fmt"
	"time"

	"muster/functions/join/quorum"
	"muster/runtime"
	"muster/wire"
)

// This file holds the goroutine that runs when a sled is the coordinator of an epoch. The control
// plane appoints the coordinator with a reconfigure request. The coordinator recovers the previous
// secret if there is one, deals the epoch, asks each member for its identity, which includes its
// public exchange key, and sends each member its encrypted share in a prepare request. Once all
// members have prepared, the control plane tells them to commit the epoch. This file does the I/O;
// the type distribution decides which requests to send.

// Timeouts for requests to members. prepareTimeout is longer than the interval at which
// distribution resends a prepare, so a slow reply to the first copy is still accepted.
const (
	identityTimeout = 1500 * time.Millisecond
	prepareTimeout  = 20 * time.Second
)

// recheckInterval is how often the coordinator fetches all members' identities, to detect that the
// epoch was committed or superseded although no request about that reached this sled. Detecting it
// lets the coordinator erase the other members' shares, which it keeps on disk until then.
const recheckInterval = time.Minute

// coordinate runs until ctx is done. Whenever the sled's state has an active coordination (an epoch
// whose shares this sled must still generate or distribute), it calls runEpoch, and retries after a
// failure. It relies only on the state saved on disk and on the control plane's status polls (see
// statusPoll), so after a restart it resumes with the same shares.
func (s *Sled) coordinate(ctx context.Context) {
	for ctx.Err() == nil {
		var retry <-chan time.Time
		if c := s.state.Load().coordination; c.active() {
			err := s.runEpoch(ctx, c)
			if ctx.Err() != nil || !s.isCurrent(c) {
				continue
			}
			s.log.Error("coordinating the epoch failed; will retry", "rack", c.request.RackID, "epoch", c.request.Epoch, "cause", err)
			s.progress.Store(&progress{coordination: c, err: err})
			retry = time.After(retryMax)
		}
		select {
		case <-ctx.Done():
		case <-s.wakeCoordinator:
		case <-s.recheckMembers:
		case <-retry:
		}
	}
}

// runEpoch performs the next phase of c: it deals the epoch if that has not happened yet, and
// otherwise distributes the shares until the epoch is committed or superseded. It returns when c is
// no longer current, or on an error.
func (s *Sled) runEpoch(ctx context.Context, c *coordination) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if c.config == nil { // not dealt yet
		return s.recoverAndDeal(ctx, c)
	}
	log := s.log.With("rack", c.request.RackID, "epoch", c.request.Epoch)
	log.Info("distributing key shares", "members", len(c.config.Members))
	dist := newDistribution(c.config, s.state.Load().key.Public())
	dist.base = epochOrZero(c.request.LastCommittedEpoch)
	dist.onIdentity(s.Baseboard, s.state.Load().identity())
	results := make(chan stepResult)
	recheck := time.NewTicker(recheckInterval)
	defer recheck.Stop()
	for loggedDone := false; ; {
		dist.polled = s.lastPoll.Load().validFor(c.request, s.connSeq(), time.Now())
		for _, st := range dist.takeDueSteps(time.Now()) {
			go func() {
				r := s.executeStep(ctx, c, st)
				select {
				case results <- r:
				case <-ctx.Done():
				}
			}()
		}
		s.progress.Store(&progress{coordination: c, acked: dist.acks(), refusals: dist.refusals()})
		switch {
		case dist.superseded:
			log.Warn("stopped coordinating: a member has a newer epoch")
			return s.updateIfCurrent(c, func(cur *state) (*state, error) { return cur.abandonCoordination(), nil })
		case dist.committed: // a commit implies that every member has prepared, including this sled
			log.Info("a member has already committed the epoch")
			return s.updateIfCurrent(c, func(cur *state) (*state, error) {
				return cur.commit(quorum.Commit{RackID: c.request.RackID, Epoch: c.request.Epoch})
			})
		}
		if dist.done() && !loggedDone {
			log.Info("all members have prepared")
		}
		loggedDone = dist.done()
		var retry <-chan time.Time
		if next := dist.nextRetry(); !next.IsZero() {
			retry = time.After(time.Until(next))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.wakeCoordinator:
			if !s.isCurrent(c) {
				return nil
			}
		case <-s.recheckMembers:
			dist.recheckAll()
		case <-recheck.C:
			dist.recheckAll()
		case <-retry:
		case r := <-results:
			switch {
			case r.err != nil:
				if dist.onFailure(r.step, r.err, time.Now()) { // true if the error is new for this member
					log.Warn("a member has not prepared; will retry", "member", r.member, "cause", r.err)
				}
			case r.keysVersion == 0: // the step was an identity request
				dist.onIdentity(r.member, r.identity)
			default:
				dist.onAck(r.member, r.keysVersion)
			}
		}
	}
}

// isCurrent reports whether c is still the sled's coordination. Comparing pointers is enough,
// because every change to a coordination creates a new value.
func (s *Sled) isCurrent(c *coordination) bool { return s.state.Load().coordination == c }

// updateIfCurrent applies a state transition, unless c is no longer current.
func (s *Sled) updateIfCurrent(c *coordination, transition func(*state) (*state, error)) error {
	return s.update(func(cur *state) (*state, error) {
		if cur.coordination != c {
			return cur, nil
		}
		return transition(cur)
	})
}

// statusPoll records a coordinator-status request from the control plane. The coordinator sends
// prepare requests only while the latest poll is valid, that is, for pollValidity after it was sent.
//
// An operator may force a reset of a rack while its coordinator is disconnected or paused. Without
// this rule, the returning coordinator would enroll the freed sleds in the old rack again. The
// reconfigure request does not count as a poll, because it may arrive late. A poll may also arrive
// late, so it is dated by the timestamp that it echoes from an earlier reply, not by its arrival.
type statusPoll struct {
	rackID  string
	epoch   uint64
	connSeq uint64    // Sled.connSeq at arrival; a reconnect invalidates the poll
	at      time.Time // earliest time it was sent, by the wall clock, which keeps advancing during a suspend
}

// pollValidity is how long a poll remains valid. It is shorter than the time that a forced reset
// takes when the coordinator is unreachable, so every poll has expired when such a reset ends.
// While the control plane waits for members, it polls at about this interval, and after each poll
// the coordinator sends the prepare requests that it had held back.
const pollValidity = time.Second

// validFor reports whether p is a recent poll for the epoch of r that arrived on the current
// connection. p may be nil. Round(0) strips the monotonic clock reading.
func (p *statusPoll) validFor(r quorum.Reconfigure, connSeq uint64, now time.Time) bool {
	return p != nil && p.rackID == r.RackID && p.epoch == r.Epoch && p.connSeq == connSeq && now.Round(0).Sub(p.at).Abs() < pollValidity
}

// recordPoll records a poll for the epoch of r that was sent no earlier than at. It ignores a poll
// that has already expired, and wakes the coordinator if the previous poll was no longer valid. It
// reports whether a valid poll, this one or an earlier one, is now in effect.
func (s *Sled) recordPoll(r quorum.Reconfigure, at time.Time) bool {
	now, next, last := time.Now(), &statusPoll{r.RackID, r.Epoch, s.connSeq(), at.Round(0)}, s.lastPoll.Load()
	wasValid := last.validFor(r, next.connSeq, now)
	if !next.validFor(r, next.connSeq, now) {
		return wasValid
	}
	if s.lastPoll.Store(next); !wasValid {
		wake(s.wakeCoordinator)
	}
	return true
}

// recoverAndDeal recovers the secret of the last committed epoch from the members' shares, and then
// deals the new epoch, which includes the earlier secrets in encrypted form.
func (s *Sled) recoverAndDeal(ctx context.Context, c *coordination) error {
	last := *c.request.LastCommittedEpoch
	cur := s.state.Load()
	log := s.log.With("rack", c.request.RackID, "epoch", last)
	log.Info("recovering the rack secret of the last committed epoch")
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		recovered, err := cur.recoverSecret(ctx, last, s.request, func(b wire.Baseboard, err error) {
			log.Warn("cannot fetch a member's key share; will retry", "member", b, "cause", err)
		})
		for _, b := range recovered.from {
			if newer := fetchCommittedEpoch(ctx, s.request, b, c.request.RackID); newer > last {
				err = fmt.Errorf("sled %s has committed epoch %d, whose secret the new epoch would lose", b, newer)
			}
		}
		if err != nil {
			done <- err
			return
		}
		done <- s.updateIfCurrent(c, func(cur *state) (*state, error) {
			prior, err := cur.priorSecrets(recovered.secret)
			if err != nil {
				return nil, err
			}
			return cur.deal(s.random, prior)
		})
	}()
	for {
		select {
		case err := <-done:
			return err
		case <-s.wakeCoordinator:
			if !s.isCurrent(c) {
				return nil
			}
		case <-s.recheckMembers: // discard the signal: no shares have been distributed yet
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// stepResult is the outcome of one request to a member.
type stepResult struct {
	step
	identity wire.Identity // the reply, if the step was an identity request
	err      error
}

// executeStep sends the request that st describes: an identity request if st.keysVersion is 0, and
// otherwise a prepare. Besides the encrypted share, a prepare carries st.keys (the members' public
// exchange keys; st.keysVersion increases whenever that list changes) and the Feldman commitments
// with which the member verifies its share. Requests to the coordinator itself, which is also a
// member, bypass NATS.
func (s *Sled) executeStep(ctx context.Context, c *coordination, st step) stepResult {
	r := stepResult{step: st}
	if st.keysVersion == 0 {
		r.identity, r.err = s.fetchIdentity(ctx, st.member)
		return r
	}
	body := quorum.Prepare{Config: *c.config, SenderKey: s.state.Load().key.Public(), Keys: st.keys, Commitments: string(c.commitments)}
	for _, k := range st.keys {
		if k.Member == st.member {
			body.Share, r.err = s.state.Load().key.Seal(s.random, c.shares[st.member], k.Key)
		}
	}
	switch {
	case r.err != nil:
	case st.member == s.Baseboard:
		r.err = s.applyPrepare(ctx, body)
	default:
		ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
		defer cancel()
		r.err = s.request(ctx, st.member, wire.SledPrepare, body, nil)
	}
	return r
}

// fetchIdentity returns the identity of the member with baseboard b, after checking that the reply
// names b and has a valid exchange key.
func (s *Sled) fetchIdentity(ctx context.Context, b wire.Baseboard) (wire.Identity, error) {
	if b == s.Baseboard {
		return s.state.Load().identity(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, identityTimeout)
	defer cancel()
	var id wire.Identity
	if err := s.request(ctx, b, wire.SledIdentity, nil, &id); err != nil {
		return id, err
	}
	if id.Baseboard != b || quorum.CheckPublicKey(id.ExchangeKey) != nil {
		return id, wire.Errorf(wire.Internal, "invalid identity reply: wrong baseboard or malformed exchange key")
	}
	return id, nil
}

// progress is a snapshot of the coordinator's work, published for the coordinator-status handler.
type progress struct {
	coordination *coordination    // the coordination that this snapshot describes
	acked        []wire.Baseboard // members that have prepared
	refusals     []quorum.Refusal // errors with which members rejected their prepare
	err          error            // the last failure; stays set during retries, until distribution starts
}

// busRequester returns a requestFunc that sends requests over NATS.
func busRequester(bus *runtime.Bus) requestFunc {
	return func(ctx context.Context, to wire.Baseboard, op string, body, reply any) error {
		return bus.Ask(ctx, wire.SledSubject(to, op), body, reply)
	}
}
