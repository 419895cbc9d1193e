package sled

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"muster/functions/join/quorum"
	"muster/runtime"
	"muster/wire"
)

// This file implements "muster sled unlock", which checks that a rack's secret can be recovered
// from the shares that its sleds hold.

// Unlocked is the result of a successful [Unlock]. It contains only fingerprints, never secrets.
type Unlocked struct {
	RackID      string
	Epoch       uint64           // the latest committed epoch for which the sled holds a share
	From        []wire.Baseboard // the members whose shares were used
	Members     int              // number of members in the epoch
	Fingerprint string           // a short hash of the epoch's secret
	Prior       []PriorSecret    // the earlier committed epochs, in ascending order
}

// PriorSecret identifies the secret of an earlier epoch, which was decrypted with the recovered
// secret.
type PriorSecret struct {
	Epoch       uint64
	Fingerprint string
}

// Unlock recovers the secret of the latest committed epoch, using the share in the state directory
// dir and shares that it requests from the other members. It then decrypts the secrets of the
// earlier epochs. board must identify the sled that owns dir. Unlock only reads dir, so the sled
// may be running. It retries failed share requests until ctx is done.
func Unlock(ctx context.Context, dir string, board wire.Baseboard, bus *runtime.Bus) (Unlocked, error) {
	s, err := loadState(dir, board)
	if err != nil {
		return Unlocked{}, err
	}
	return s.unlock(ctx, busRequester(bus))
}

// ErrNotCommitted means that the sled has not committed any epoch, so there is no secret to
// recover.
var ErrNotCommitted = errors.New("this sled has not committed any epoch")

func (s *state) unlock(ctx context.Context, request requestFunc) (Unlocked, error) {
	s = s.withMissedCommit(ctx, request)
	epoch := s.lastCommitted()
	if epoch == 0 {
		return Unlocked{}, ErrNotCommitted
	}
	recovered, err := s.recoverSecret(ctx, epoch, request, nil) // nil: no callback for failed requests
	if err != nil {
		return Unlocked{}, fmt.Errorf("unlock epoch %d: %w", epoch, err)
	}
	config := s.epochs[epoch].config
	all, err := config.Secrets(recovered.secret) // by epoch, including this one
	if err != nil {
		return Unlocked{}, fmt.Errorf("decrypt the secrets of the epochs before %d: %w", epoch, err)
	}
	u := Unlocked{
		RackID: s.rackID, Epoch: epoch, From: recovered.from, Members: len(config.Members), Fingerprint: quorum.Fingerprint(recovered.secret),
	}
	for _, e := range slices.Sorted(maps.Keys(all)) {
		if e != epoch {
			u.Prior = append(u.Prior, PriorSecret{e, quorum.Fingerprint(all[e])})
		}
	}
	return u, nil
}

// withMissedCommit lets an unlock use an epoch whose commit has not reached this sled yet. If this
// sled has not committed the newest epoch that it has prepared, it asks that epoch's members which
// epoch they last committed. If the highest reply is newer than this sled's last commit, and this
// sled holds a share of that epoch, the result is a copy of s with that epoch committed. Otherwise
// the result is s. Nothing is written to disk.
func (s *state) withMissedCommit(ctx context.Context, request requestFunc) *state {
	last := s.epochs[s.lastPrepared()]
	if last == nil || last.committed {
		return s
	}
	ctx, cancel := context.WithTimeout(ctx, identityTimeout)
	defer cancel()
	epochs := make([]uint64, len(last.config.Members))
	var wg sync.WaitGroup
	for i, b := range last.config.Baseboards() {
		wg.Go(func() {
			if epochs[i] = fetchCommittedEpoch(ctx, request, b, s.rackID); epochs[i] == last.config.Epoch {
				cancel() // this sled holds no share of a newer epoch, so stop waiting for the others
			}
		})
	}
	wg.Wait()
	if epoch := slices.Max(epochs); epoch > s.lastCommitted() && s.epochs[epoch] != nil {
		return s.withCommitted(epoch)
	}
	return s
}

// fetchCommittedEpoch returns the last epoch that sled b has committed in the given rack. It
// returns 0 if the request fails, or if b is not in that rack or has committed no epoch.
func fetchCommittedEpoch(ctx context.Context, request requestFunc, b wire.Baseboard, rack string) uint64 {
	ctx, cancel := context.WithTimeout(ctx, identityTimeout)
	defer cancel()
	var id wire.Identity
	if request(ctx, b, wire.SledIdentity, nil, &id) != nil || id.RackID == nil || *id.RackID != rack {
		return 0
	}
	return epochOrZero(id.CommittedEpoch)
}
