package sled

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"muster/functions/join/quorum"
	"muster/internal/ctxtime"
	"muster/runtime"
	"muster/runtime/backoff"
	"muster/wire"
)

// This file recovers a rack's secret by collecting the other members' shares.

// requestFunc sends a NATS request for the operation op to a sled and decodes the reply.
type requestFunc func(ctx context.Context, to wire.Baseboard, op string, body, reply any) error

// peerRequests lists the requests that a sled sends to other sleds. The sled's NATS permissions are
// derived from this list.
func peerRequests() []runtime.Ask {
	var requests []runtime.Ask
	for _, op := range []string{wire.SledIdentity, wire.SledPrepare, wire.SledShare} {
		requests = append(requests, runtime.Ask{Function: wire.Sled, Subject: wire.SledSubjects(op)})
	}
	return requests
}

// shareTimeout is the timeout of one share request.
const shareTimeout = 2 * time.Second

// recoveredSecret is a rack secret and the members whose shares were used to recover it.
type recoveredSecret struct {
	secret quorum.RackSecret
	from   []wire.Baseboard // sorted
}

// recoverSecret recovers the secret of an epoch for which this sled holds a share. It requests the
// other members' shares concurrently and retries with backoff, until ctx is done or it has as many
// shares (including its own) as the epoch's Threshold requires. onError, if not nil, is called when
// a request fails with an error that differs from that member's previous one.
func (s *state) recoverSecret(ctx context.Context, epoch uint64, request requestFunc, onError func(wire.Baseboard, error)) (recoveredSecret, error) {
	e := s.epochs[epoch]
	if e == nil {
		return recoveredSecret{}, fmt.Errorf("this sled has no share of epoch %d", epoch)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type shareResult struct {
		member wire.Baseboard
		share  quorum.Share
		err    error
	}
	results := make(chan shareResult)
	for _, b := range e.config.Baseboards() {
		if b == s.baseboard {
			continue
		}
		go func() {
			for failures := 0; ctx.Err() == nil; failures++ {
				share, err := s.fetchShare(ctx, e, b, request)
				select {
				case results <- shareResult{b, share, err}:
				case <-ctx.Done():
					return
				}
				if err == nil {
					return
				}
				ctxtime.Sleep(ctx, backoff.After(failures, retryMin, retryMax))
			}
		}()
	}
	shares, problems := map[wire.Baseboard]quorum.Share{s.baseboard: e.share}, map[wire.Baseboard]string{}
	for len(shares) < e.config.Threshold {
		select {
		case r := <-results:
			if r.err == nil {
				shares[r.member] = r.share
				delete(problems, r.member)
				continue
			}
			if onError != nil && problems[r.member] != r.err.Error() {
				onError(r.member, r.err)
			}
			problems[r.member] = r.err.Error()
		case <-ctx.Done():
			return recoveredSecret{}, errTooFewShares(len(shares), e.config.Threshold, problems)
		}
	}
	secret, err := quorum.Recover(e.config, shares)
	return recoveredSecret{secret, slices.SortedFunc(maps.Keys(shares), wire.Baseboard.Compare)}, err
}

// fetchShare requests one member's share, decrypts it, and verifies it against the share digest in
// the epoch's configuration. Shares are encrypted in transit with the exchange keys (NATS xkeys) of
// the two sleds.
func (s *state) fetchShare(ctx context.Context, e *epochState, from wire.Baseboard, request requestFunc) (quorum.Share, error) {
	senderPublicKey := e.keys[from]
	if senderPublicKey == "" {
		return quorum.Share{}, errors.New("this sled never received the member's exchange key")
	}
	ctx, cancel := context.WithTimeout(ctx, shareTimeout)
	defer cancel()
	var sealed quorum.SealedShare
	body := quorum.ShareRequest{RackID: e.config.RackID, Epoch: e.config.Epoch, Requester: s.baseboard, Committed: e.committed}
	if err := request(ctx, from, wire.SledShare, body, &sealed); err != nil {
		return quorum.Share{}, err
	}
	share, err := s.key.Open(sealed.Share, senderPublicKey) // s.key is this sled's own key pair
	if err != nil {
		return quorum.Share{}, err
	}
	return share, e.config.CheckShare(from, share)
}

// errTooFewShares returns an error with the share counts and the last error of each member that did
// not supply its share.
func errTooFewShares(have, need int, problems map[wire.Baseboard]string) error {
	err := fmt.Errorf("have %d of the %d key shares required", have, need)
	for _, b := range slices.SortedFunc(maps.Keys(problems), wire.Baseboard.Compare) {
		err = fmt.Errorf("%w; %v: %s", err, b, problems[b])
	}
	return err
}
