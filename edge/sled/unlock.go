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

// Unlocked is the proof that a rack's secret can be recovered. It holds no secret.
type Unlocked struct {
	RackID      string
	Epoch       uint64           // the last one committed, of those that the sled has a share of
	From        []wire.Baseboard // whose shares it took
	Members     int
	Fingerprint string
	Prior       []PriorSecret // of the committed epochs before, epochs rising
}

// PriorSecret is an earlier secret that the newest one opens.
type PriorSecret struct {
	Epoch       uint64
	Fingerprint string
}

// Unlock recovers the secret of the last epoch that a sled has committed, from its own share and those that other members
// give it over the bus, and then opens the secrets of the epochs before. The sled may run meanwhile: its store is only
// read. It tries until ctx ends.
func Unlock(ctx context.Context, dir string, board wire.Baseboard, bus *runtime.Bus) (Unlocked, error) {
	s, err := loadState(dir)
	if err != nil {
		return Unlocked{}, err
	}
	if s.board != board {
		return Unlocked{}, fmt.Errorf("store %s is that of sled %v, not of %v", dir, s.board, board)
	}
	return s.unlock(ctx, askOn(bus))
}

// ErrNotCommitted says that a sled has committed no epoch, so that there is nothing to unlock.
var ErrNotCommitted = errors.New("this sled has committed no epoch")

func (s *state) unlock(ctx context.Context, ask asking) (Unlocked, error) {
	s = s.caughtUp(ctx, ask)
	epoch := s.committed()
	if epoch == 0 {
		return Unlocked{}, ErrNotCommitted
	}
	got, err := s.gather(ctx, epoch, ask, nil)
	if err != nil {
		return Unlocked{}, fmt.Errorf("unlock epoch %d: %w", epoch, err)
	}
	config := s.epochs[epoch].config
	all, err := config.Secrets(got.secret)
	if err != nil {
		return Unlocked{}, fmt.Errorf("open the secrets before epoch %d: %w", epoch, err)
	}
	u := Unlocked{
		RackID: s.rack, Epoch: epoch, From: got.from, Members: len(config.Members), Fingerprint: quorum.Fingerprint(got.secret),
	}
	for _, e := range slices.Sorted(maps.Keys(all)) {
		if e != epoch {
			u.Prior = append(u.Prior, PriorSecret{e, quorum.Fingerprint(all[e])})
		}
	}
	return u, nil
}

// caughtUp is the state with what this sled has only prepared and another member has committed: the members are changing.
func (s *state) caughtUp(ctx context.Context, ask asking) *state {
	last := s.epochs[s.latest(func(*prepared) bool { return true })]
	if last == nil || last.committed {
		return s
	}
	ctx, cancel := context.WithTimeout(ctx, identityTimeout)
	defer cancel()
	epochs := make([]uint64, len(last.config.Members))
	var all sync.WaitGroup
	for i, b := range last.config.Baseboards() {
		all.Go(func() {
			if epochs[i] = committedBy(ctx, ask, b, s.rack); epochs[i] == last.config.Epoch {
				cancel()
			}
		})
	}
	all.Wait()
	if epoch := slices.Max(epochs); epoch > s.committed() && s.epochs[epoch] != nil {
		return s.committing(epoch)
	}
	return s
}

// committedBy asks a sled which epoch of a rack it has committed last; 0 when it does not say.
func committedBy(ctx context.Context, ask asking, b wire.Baseboard, rack string) uint64 {
	ctx, cancel := context.WithTimeout(ctx, identityTimeout)
	defer cancel()
	var id wire.Identity
	if ask(ctx, b, wire.SledIdentity, nil, &id) != nil || id.RackID == nil || *id.RackID != rack {
		return 0
	}
	return number(id.CommittedEpoch)
}
