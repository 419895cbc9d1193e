package sled

import (
	"errors"
	"time"

	"muster/functions/join/quorum"
	"muster/runtime/backoff"
	"muster/wire"
)

// This file decides which requests a coordinator sends to distribute the shares of a new rack
// secret.
//
// There are two kinds of request. A probe fetches the member's public exchange key (for encrypting
// shares) and its prepared and committed epochs. A prepare delivers the member's share, encrypted
// to that key, along with the other members' keys.

// Retry delays. A failed request is retried after retryMin. A request without a reply is resent
// after resendAfter; a successful reply to an earlier attempt is still accepted. Both delays double
// with each attempt, up to retryMax.
const (
	retryMin    = 250 * time.Millisecond
	retryMax    = 5 * time.Second
	resendAfter = 2 * time.Second
)

// distribution tracks the delivery of one epoch's shares. It is a deterministic state machine: its
// methods take the time as an argument and do no I/O.
//
// Every member must end up with the exchange keys of all others. However, an unreachable member
// must not block the rest, because operators find that member by looking for the only missing ack.
// Distribution therefore proceeds in this order:
//
//  1. Probe every member for its key.
//  2. Prepare the members that replied, with the keys known so far.
//  3. When the last key arrives, prepare those members again with all keys.
//  4. Only then prepare the members that do not have a share yet.
//
// As a result, once every member has acked at least once, every member has all keys. The same order
// applies to a member that lost its stored state and has a new key: it receives its share only
// after all other members have that key.
//
// The keys become fixed when any member commits the epoch. Once the coordinator learns of a commit,
// it sends no further shares. A committed member cannot learn a new key, so it could never exchange
// shares with a member that was prepared under a new key.
type distribution struct {
	epoch       uint64
	base        uint64 // the committed epoch whose secrets this one preserves; 0 if none
	rackID      string
	members     []wire.Baseboard
	keys        map[wire.Baseboard]string // the exchange keys known so far
	keysVersion int                       // starts at 1 and increases whenever keys changes
	peers       map[wire.Baseboard]*peer
	polled      bool // the control plane is still polling for this epoch's progress; if false, only probes are sent
	superseded  bool // this epoch can never be committed, or must not be; see onIdentity
	committed   bool // a member has committed this epoch
}

// peer is the coordinator's view of one member.
type peer struct {
	probed          bool      // at least one probe has succeeded or failed
	needsProbe      bool      // its key and epochs must be fetched again
	hasShare        bool      // it has stored its share of this epoch at some point, and its key has not changed since
	ackedVersion    int       // keysVersion of the latest prepare that it acked; 0 if none
	attempts        int       // number of requests sent
	attemptsAtReply int       // value of attempts at its last successful reply, or at recheckAll
	failures        int       // failures since its last ack or recheckAll; determines the backoff
	retryAt         time.Time // earliest time for the next request
	lastError       string    // text of the last error, to avoid logging it repeatedly
	conflicted      bool      // it has rejected a prepare with EpochConflict
	refusal         string    // its error reply to the last prepare; "" if none
}

// step is one request to send to a member: a probe or a prepare.
type step struct {
	member      wire.Baseboard
	attempt     int // counts the requests to this member, from 1
	keysVersion int // version of keys in a prepare; 0 marks a probe
	keys        []quorum.MemberKey
}

// newDistribution returns the initial state for the epoch of c.
func newDistribution(c *quorum.Configuration, coordinatorKey string) *distribution {
	d := &distribution{
		epoch: c.Epoch, rackID: c.RackID, members: c.Baseboards(), keysVersion: 1, polled: true,
		keys: map[wire.Baseboard]string{c.Coordinator: coordinatorKey}, peers: map[wire.Baseboard]*peer{},
	}
	for _, b := range d.members {
		d.peers[b] = &peer{probed: b == c.Coordinator}
	}
	return d
}

// action is the kind of request that a member needs next.
type action int

const (
	actionNone action = iota + 1
	actionProbe
	actionPrepare
)

// nextAction returns the request that member b needs next, ignoring retry delays.
func (d *distribution) nextAction(b wire.Baseboard) action {
	m := d.peers[b]
	switch {
	case d.superseded || d.committed:
		return actionNone
	case d.keys[b] == "" || m.needsProbe:
		return actionProbe
	case !d.polled || !d.allPeers(func(m *peer) bool { return m.probed }):
		return actionNone // the control plane has stopped polling, or the first probes are still in progress
	case m.ackedVersion == d.keysVersion:
		return actionNone
	case !d.allKeysKnown():
		if m.ackedVersion != 0 {
			return actionNone // already acked; send the missing keys together once all are known
		}
	case !m.hasShare && !d.allPeers(func(m *peer) bool { return !m.hasShare || m.ackedVersion == d.keysVersion }):
		return actionNone // members that already have a share must receive all keys first
	}
	return actionPrepare
}

// allKeysKnown reports whether the coordinator has every member's exchange key.
func (d *distribution) allKeysKnown() bool { return len(d.keys) == len(d.members) }

func (d *distribution) allPeers(match func(*peer) bool) bool {
	for _, m := range d.peers {
		if !match(m) {
			return false
		}
	}
	return true
}

// takeDueSteps returns the requests that are due at now, and records them as sent.
func (d *distribution) takeDueSteps(now time.Time) []step {
	var steps []step
	for _, b := range d.members {
		m, act := d.peers[b], d.nextAction(b)
		if act == actionNone || now.Before(m.retryAt) {
			continue
		}
		m.retryAt = now.Add(backoff.After(m.attempts-m.attemptsAtReply, resendAfter, retryMax))
		m.attempts++
		s := step{member: b, attempt: m.attempts}
		if act == actionPrepare {
			s.keysVersion, s.keys = d.keysVersion, sortedKeys(d.keys)
		}
		steps = append(steps, s)
	}
	return steps
}

// nextRetry returns the time at which the next request becomes due if no reply arrives before then,
// or the zero time if no request is pending. Call it right after takeDueSteps.
func (d *distribution) nextRetry() time.Time {
	var next time.Time
	for b, m := range d.peers {
		if d.nextAction(b) != actionNone && (next.IsZero() || m.retryAt.Before(next)) {
			next = m.retryAt
		}
	}
	return next
}

// onIdentity records a member's reply to a probe.
func (d *distribution) onIdentity(b wire.Baseboard, id wire.Identity) {
	m := d.peers[b]
	sameRack := id.RackID != nil && *id.RackID == d.rackID
	prepared := sameRack && epochOrZero(id.PreparedEpoch) == d.epoch
	if id.ExchangeKey != d.keys[b] { // first contact since the coordinator started, or the member lost its state
		d.keys[b] = id.ExchangeKey
		d.keysVersion++
		m.ackedVersion, m.hasShare = 0, false
	}
	if prepared {
		m.hasShare = true
	} else {
		m.ackedVersion = 0
	}
	if committed := epochOrZero(id.CommittedEpoch); sameRack {
		d.committed = d.committed || committed == d.epoch
		// A record that was restored from a backup can request an epoch that would lose a newer secret,
		// or one whose number a member has already prepared with other shares.
		mistaken := committed != d.epoch && (committed > d.base || m.conflicted && prepared)
		d.superseded = d.superseded || mistaken || epochOrZero(id.PreparedEpoch) > d.epoch
	}
	m.probed, m.needsProbe = true, false
	m.attemptsAtReply, m.retryAt = m.attempts, time.Time{} // failures is not reset until the member acks
}

// onAck records that a member acked a prepare that had the given version of the keys.
func (d *distribution) onAck(b wire.Baseboard, version int) {
	m := d.peers[b]
	m.ackedVersion, m.hasShare = max(m.ackedVersion, version), true
	m.attemptsAtReply, m.retryAt, m.failures, m.lastError, m.refusal = m.attempts, time.Time{}, 0, "", ""
}

// onFailure records that a step failed, and reports whether the error differs from the member's
// previous one. The member is probed before the next prepare, because it may have lost its state
// and have a new key.
func (d *distribution) onFailure(s step, err error, now time.Time) (isNewError bool) {
	m := d.peers[s.member]
	if s.attempt <= m.attemptsAtReply {
		return false // obsolete: the member has replied since this step was sent
	}
	e, rejected := errors.AsType[*wire.Error](err)
	if s.keysVersion != 0 {
		m.ackedVersion, m.refusal = 0, ""
		d.superseded = d.superseded || rejected && e.Code == wire.StaleEpoch
	}
	if s.keysVersion != 0 && rejected {
		m.refusal, m.conflicted = string(e.Code)+": "+e.Message, e.Code == wire.EpochConflict
	}
	m.probed, m.needsProbe = true, true
	m.retryAt = now.Add(backoff.After(m.failures, retryMin, retryMax))
	m.failures++
	isNewError = m.lastError != err.Error()
	m.lastError = err.Error()
	return isNewError
}

// recheckAll schedules an immediate probe of every member.
func (d *distribution) recheckAll() {
	for _, m := range d.peers {
		m.needsProbe = true
		m.attemptsAtReply, m.retryAt, m.failures = m.attempts, time.Time{}, 0
	}
}

// acks returns the members that have acked, sorted by baseboard. Once all keys are known, only an
// ack of the current keys counts.
func (d *distribution) acks() []wire.Baseboard {
	acks := []wire.Baseboard{}
	for _, b := range d.members {
		if m := d.peers[b]; m.ackedVersion == d.keysVersion || m.ackedVersion != 0 && !d.allKeysKnown() {
			acks = append(acks, b)
		}
	}
	return acks
}

// refusals returns the errors with which members rejected their prepare, sorted by baseboard.
func (d *distribution) refusals() (all []quorum.Refusal) {
	for _, b := range d.members {
		if m := d.peers[b]; m.refusal != "" {
			all = append(all, quorum.Refusal{Member: b, Problem: m.refusal})
		}
	}
	return all
}

// done reports whether every member has its share and all keys.
func (d *distribution) done() bool {
	return d.allKeysKnown() && d.allPeers(func(m *peer) bool { return m.ackedVersion == d.keysVersion })
}
