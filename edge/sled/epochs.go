package sled

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"muster/functions/join/quorum"
	"muster/wire"
)

// This file holds a sled's state transitions for the trust quorum. Each epoch has its own secret,
// and is established by a two-phase commit. The control plane sends a reconfigure request to one
// sled, the coordinator. The coordinator deals the epoch and sends each member a prepare request.
// Once all members have acknowledged, the control plane sends each of them a commit.
//
// An epoch's configuration is its public part: the members, a digest of each share, and the earlier
// epochs' secrets encrypted under the new one. Each sled has an exchange key pair, with which
// shares are encrypted in transit.
//
// A transition does no I/O and never modifies its receiver. It returns the next state, or the
// receiver itself if the request repeats one that was already applied.

// reconfigure makes this sled the coordinator of the epoch in r.
func (s *state) reconfigure(r quorum.Reconfigure) (*state, error) {
	if err := checkReconfigure(r); err != nil {
		return nil, err
	}
	r.Members = slices.SortedFunc(slices.Values(r.Members), wire.Baseboard.Compare)
	if err := s.checkRack(r.RackID); err != nil {
		return nil, err
	}
	if !slices.Contains(r.Members, s.baseboard) {
		return nil, wire.Errorf(wire.NotMember, "this sled cannot coordinate an epoch that it is not a member of")
	}
	switch highest := s.highestEpoch(); {
	case r.Epoch < highest:
		return nil, errStaleEpoch(highest)
	case r.Epoch == highest:
		if s.coordination != nil && sameReconfigure(s.coordination.request, r) {
			return s, nil
		}
		return nil, errEpochConflict(r.Epoch)
	}
	switch last := s.lastCommitted(); {
	case last != 0 && (r.LastCommittedEpoch == nil || *r.LastCommittedEpoch != last):
		return nil, errLastCommittedMismatch(last)
	case r.LastCommittedEpoch != nil && s.epochs[*r.LastCommittedEpoch] == nil:
		return nil, wire.Errorf(wire.LastCommittedEpochMismatch,
			"this sled has no share of epoch %d and cannot recover its secret; choose a coordinator that has one", *r.LastCommittedEpoch)
	}
	next := s.cloneForRack(r.RackID)
	next.coordination = &coordination{request: r}
	return next, nil
}

// deal generates the secret, shares and configuration of the coordinated epoch, unless they already
// exist. prior holds the secrets of the earlier committed epochs. Once the caller has saved the
// returned state to disk, the epoch is never dealt again, even after a crash.
func (s *state) deal(random io.Reader, prior quorum.Secrets) (*state, error) {
	c := s.coordination
	if c == nil || c.config != nil {
		return s, nil
	}
	deal, err := quorum.Split(random, quorum.Plan{
		RackID: c.request.RackID, Epoch: c.request.Epoch, Coordinator: s.baseboard, Members: c.request.Members, Prior: prior,
	})
	if err != nil {
		return nil, fmt.Errorf("deal epoch %d: %w", c.request.Epoch, err)
	}
	commitments, err := deal.Commitments.MarshalText() // let each member verify its share
	if err != nil {
		return nil, fmt.Errorf("deal epoch %d: %w", c.request.Epoch, err)
	}
	next := s.clone()
	next.coordination = &coordination{request: c.request, config: &deal.Config, shares: deal.Shares, commitments: commitments}
	return next, nil
}

// prepare stores this sled's share of an epoch, along with the members' public exchange keys. The
// coordinator may repeat the request with new or changed keys until this sled commits the epoch.
func (s *state) prepare(r quorum.Prepare) (*state, error) {
	if err := checkPrepare(r); err != nil {
		return nil, err
	}
	c := r.Config
	if err := s.checkRack(c.RackID); err != nil {
		return nil, err
	}
	if _, listed := c.ShareDigest(s.baseboard); !listed {
		return nil, wire.Errorf(wire.NotMember, "this sled is not a member of the epoch")
	}
	if highest := s.highestEpoch(); c.Epoch < highest {
		return nil, errStaleEpoch(highest)
	}
	if coord := s.coordination; coord != nil && coord.request.Epoch == c.Epoch && (coord.config == nil || !coord.config.Equal(c)) {
		return nil, errEpochConflict(c.Epoch)
	}
	stored := s.epochs[c.Epoch]
	if stored != nil && !stored.config.Equal(c) {
		return nil, errEpochConflict(c.Epoch)
	}
	if last := s.lastCommitted(); stored == nil && last != 0 && c.EncryptedRackSecrets == nil {
		return nil, errLastCommittedMismatch(last) // the new epoch would lose the earlier epochs' secrets
	}
	share, err := s.openShare(r)
	if err != nil {
		return nil, err
	}
	keys := map[wire.Baseboard]string{}
	if stored != nil {
		maps.Copy(keys, stored.keys)
	}
	for _, k := range r.Keys {
		keys[k.Member] = k.Key
	}
	switch {
	case stored != nil && maps.Equal(keys, stored.keys):
		return s, nil
	case stored != nil && stored.committed:
		// The keys are fixed at commit, so this sled cannot store the new key. It must not
		// acknowledge the request either: the coordinator would then give a share to the member
		// with that key, and this sled could never obtain that share.
		return nil, errEpochConflict(c.Epoch)
	}
	next := s.cloneForRack(c.RackID)
	next.epochs[c.Epoch] = &epochState{config: c, share: share, keys: keys}
	if coord := s.coordination; coord != nil && coord.request.Epoch < c.Epoch {
		next.coordination = nil // superseded by the higher epoch
	}
	return next, nil
}

// openShare decrypts the share in r and verifies that it is the one generated for this sled.
func (s *state) openShare(r quorum.Prepare) (quorum.Share, error) {
	share, err := s.key.Open(r.Share, r.SenderKey)
	if err != nil {
		return share, wire.Errorf(wire.ShareMismatch, "cannot decrypt the key share with this sled's key and the sender's key").Because(err)
	}
	if err := r.CheckShare(s.baseboard, share); err != nil {
		return share, wire.Errorf(wire.ShareMismatch, "the key share does not match the configuration's entry for this sled").Because(err)
	}
	return share, nil
}

// commit marks a prepared epoch as committed.
func (s *state) commit(r quorum.Commit) (*state, error) {
	if err := checkRackAndEpoch(r.RackID, r.Epoch); err != nil {
		return nil, err
	}
	if err := s.checkRack(r.RackID); err != nil {
		return nil, err
	}
	stored := s.epochs[r.Epoch]
	switch highest := s.highestEpoch(); {
	case stored != nil && stored.committed:
		return s, nil
	case r.Epoch < highest:
		return nil, errStaleEpoch(highest)
	case stored == nil:
		return nil, errNotPrepared(r.Epoch)
	}
	return s.withCommitted(r.Epoch), nil
}

// recommit makes r.Epoch the last committed epoch in place of last, whatever higher epochs this
// sled has. Those become prepared epochs again, so no share is erased before a new epoch commits. A
// sled without a share of r.Epoch only does the latter.
func (s *state) recommit(r quorum.Commit, last uint64) (*state, error) {
	if err := cmp.Or(checkRackAndEpoch(r.RackID, r.Epoch), s.checkRack(r.RackID)); err != nil {
		return nil, err
	}
	switch actual := s.lastCommitted(); {
	case actual == r.Epoch, actual < r.Epoch && s.epochs[r.Epoch] == nil:
		return s, nil
	case actual != last:
		return nil, errStaleEpoch(actual)
	}
	next := s.clone()
	for epoch, e := range s.epochs {
		if epoch > r.Epoch {
			next.epochs[epoch] = &epochState{config: e.config, share: e.share, keys: e.keys}
		}
	}
	if s.epochs[r.Epoch] == nil {
		return next, nil
	}
	return next.withCommitted(r.Epoch), nil
}

// mayHaveMissedCommit reports whether r requests a share of an epoch that this sled has prepared
// and that is above its last committed one, and whether this sled has the requester's key for that
// epoch. If the requester has committed the epoch, this sled may commit it too, even if it has
// since prepared a higher one.
func (s *state) mayHaveMissedCommit(r quorum.ShareRequest) bool {
	stored := s.epochs[r.Epoch]
	return s.rackID == r.RackID && stored != nil && r.Epoch > s.lastCommitted() && stored.keys[r.Requester] != ""
}

// retainedEpochs is the number of committed epochs whose shares a sled retains, to serve members
// that have fallen behind. Older shares are not needed, because the newest secret decrypts all
// earlier secrets.
const retainedEpochs = 4

// withCommitted returns a copy of s in which epoch is committed and obsolete epochs are deleted.
// This sled must have prepared the epoch.
func (s *state) withCommitted(epoch uint64) *state {
	next, stored := s.clone(), s.epochs[epoch]
	// Drop earlier epochs that this sled never committed. No secret is lost: if other members did
	// commit such an epoch, the new epoch's configuration contains its secret in encrypted form.
	maps.DeleteFunc(next.epochs, func(e uint64, p *epochState) bool { return e < epoch && !p.committed })
	next.epochs[epoch] = &epochState{config: stored.config, share: stored.share, keys: stored.keys, committed: true}
	all := slices.Sorted(maps.Keys(next.epochs))
	for _, e := range all[:max(slices.Index(all, epoch)+1-retainedEpochs, 0)] {
		delete(next.epochs, e)
	}
	if coord := s.coordination; coord != nil && coord.request.Epoch <= epoch {
		next.coordination = &coordination{request: coord.request, config: coord.config} // discard the other members' shares
	}
	return next
}

// abandonCoordination discards the members' shares after the coordinated epoch was superseded. It
// retains the request, so that the same epoch is never dealt twice.
func (s *state) abandonCoordination() *state {
	next := s.clone()
	next.coordination = &coordination{request: s.coordination.request, config: s.coordination.config}
	return next
}

// share returns this sled's share of a committed epoch and the public key to encrypt it to. The
// requester must be a member of both that epoch and the last committed one, so a removed sled
// cannot obtain shares of its former epochs.
func (s *state) share(r quorum.ShareRequest) (share quorum.Share, recipientKey string, err error) {
	if err := checkShareRequest(r); err != nil {
		return share, "", err
	}
	if err := s.checkRack(r.RackID); err != nil {
		return share, "", err
	}
	stored := s.epochs[r.Epoch]
	if stored == nil || !stored.committed {
		return share, "", wire.Errorf(wire.NotPrepared, "this sled has not committed epoch %d", r.Epoch)
	}
	for _, e := range []*epochState{stored, s.epochs[s.lastCommitted()]} {
		if _, listed := e.config.ShareDigest(r.Requester); !listed {
			return share, "", wire.Errorf(wire.NotMember, "the requester is not a member of epoch %d", e.config.Epoch)
		}
	}
	recipientKey = stored.keys[r.Requester]
	if recipientKey == "" {
		return share, "", wire.Errorf(wire.NotMember, "this sled does not have the requester's exchange key for epoch %d", r.Epoch)
	}
	return stored.share, recipientKey, nil
}

// checkCoordinating returns a NotCoordinator error unless this sled coordinates the given rack and
// epoch. An empty rack or a zero epoch matches any.
func (s *state) checkCoordinating(rack string, epoch uint64) error {
	c := s.coordination
	switch {
	case c == nil:
		return wire.Errorf(wire.NotCoordinator, "this sled is not coordinating an epoch")
	case rack != "" && rack != c.request.RackID, epoch != 0 && epoch != c.request.Epoch:
		return wire.Errorf(wire.NotCoordinator, "this sled coordinates epoch %d of rack %s", c.request.Epoch, c.request.RackID)
	}
	return nil
}

// status reports on the coordinated epoch. p is the latest progress of the goroutine that deals the
// epoch and sends the prepare requests: which members have acknowledged or rejected them.
//
// While this sled is still collecting shares to recover the previous epoch's secret, status returns
// Busy. Unlike a failure, Busy is no reason for the control plane to choose another coordinator,
// which would have to wait for the same shares.
func (s *state) status(p *progress) (quorum.CoordinatorStatus, error) {
	switch c := s.coordination; {
	case c == nil:
		return quorum.CoordinatorStatus{}, s.checkCoordinating("", 0)
	case c.config == nil && p.err != nil:
		return quorum.CoordinatorStatus{}, wire.Errorf(wire.Internal, "cannot generate the shares of epoch %d: %v", c.request.Epoch, p.err).Because(p.err)
	case c.config == nil:
		return quorum.CoordinatorStatus{}, wire.Errorf(wire.Busy,
			"epoch %d has no shares yet: the secret of epoch %d is still being recovered", c.request.Epoch, *c.request.LastCommittedEpoch)
	case !c.active() && s.lastCommitted() != c.request.Epoch: // not active: the members' shares were discarded
		return quorum.CoordinatorStatus{}, wire.Errorf(wire.NotCoordinator, "epoch %d was superseded", c.request.Epoch)
	case !c.active(): // this sled has committed the epoch, so all members have acknowledged
		return quorum.CoordinatorStatus{Config: *c.config, AckedPrepares: c.config.Baseboards()}, nil
	default:
		return quorum.CoordinatorStatus{Config: *c.config, AckedPrepares: append([]wire.Baseboard{}, p.acked...), Refusals: p.refusals}, nil
	}
}

// cloneForRack returns a copy of s that belongs to rack. If the sled had no rack, its network
// config and any record of a trial are cleared: they did not come from the new rack, which numbers
// its generations from the start.
func (s *state) cloneForRack(rack string) *state {
	next := s.clone()
	if s.rackID == "" {
		next.rackID, next.network, next.appliedGeneration, next.trial, next.rolledBack = rack, nil, 0, nil, rolledBackTrial{}
	}
	return next
}

// checkRack returns a WrongRack error if this sled belongs to a different rack.
func (s *state) checkRack(rack string) error {
	if s.rackID == "" || s.rackID == rack {
		return nil
	}
	return wire.Errorf(wire.WrongRack, "this sled belongs to rack %s", s.rackID).With("rack_id", s.rackID)
}

func errStaleEpoch(highest uint64) error {
	return wire.Errorf(wire.StaleEpoch, "this sled has already seen epoch %d", highest).With("epoch", highest)
}

func errEpochConflict(epoch uint64) error {
	return wire.Errorf(wire.EpochConflict, "this sled has a conflicting version of epoch %d", epoch).With("epoch", epoch)
}

func errLastCommittedMismatch(committed uint64) error {
	return wire.Errorf(wire.LastCommittedEpochMismatch, "this sled last committed epoch %d; a new epoch must include that epoch's secret", committed).
		With("last_committed_epoch", committed)
}

func errNotPrepared(epoch uint64) error {
	return wire.Errorf(wire.NotPrepared, "this sled has not prepared epoch %d", epoch).With("epoch", epoch)
}

// sameReconfigure reports whether two requests are equal. Their member lists must be sorted.
func sameReconfigure(a, b quorum.Reconfigure) bool {
	return a.RackID == b.RackID && a.Epoch == b.Epoch && a.Threshold == b.Threshold &&
		epochOrZero(a.LastCommittedEpoch) == epochOrZero(b.LastCommittedEpoch) && slices.Equal(a.Members, b.Members)
}

// priorSecrets returns the secrets of all committed epochs, which the coordinated epoch must
// include in encrypted form. secret is the recovered secret of the last committed epoch.
func (s *state) priorSecrets(secret quorum.RackSecret) (quorum.Secrets, error) {
	last := s.coordination.request.LastCommittedEpoch
	if last == nil || s.epochs[*last] == nil {
		return nil, errors.New("this sled has no share of the last committed epoch")
	}
	return s.epochs[*last].config.Secrets(secret)
}
