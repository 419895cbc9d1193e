package quorum

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cloudflare/circl/group"
	"github.com/cloudflare/circl/math/polynomial"
	"github.com/cloudflare/circl/secretsharing"

	"muster/wire"
)

// A Plan is the input to [Split]. It describes a new epoch of a rack's trust quorum.
type Plan struct {
	// RackID and Epoch are copied into the [Configuration].
	RackID string
	Epoch  uint64
	// Coordinator is the sled that generates and distributes the shares. It must be in Members.
	Coordinator wire.Baseboard
	// Members lists 3 to 32 distinct sleds, in any order.
	Members []wire.Baseboard
	// Prior holds the secrets of all earlier epochs that the sleds committed, as returned by
	// [Configuration.Secrets] of the last committed epoch. It is empty if no epoch has been
	// committed.
	Prior Secrets
}

// A Deal is the result of [Split]: a new rack secret and its Shamir shares. Secret and Shares are
// confidential; Config and Commitments are public.
type Deal struct {
	Config      Configuration // the members, a digest of each share, and the threshold
	Secret      RackSecret
	Shares      map[wire.Baseboard]Share
	Commitments Commitments // Feldman commitments, with which a member verifies its share
}

// Split generates a rack secret and splits it into one share per member. Share IDs count up from 1,
// with the members sorted by part number and then serial number. Split also encrypts plan.Prior
// under the new secret and stores the ciphertext in the configuration.
//
// The result is fully determined by plan and the bytes read from random, so random must be
// crypto/rand.Reader except in tests.
//
// Split fails if the plan is invalid ([Violations] lists the violations) or if reading from random
// fails.
func Split(random io.Reader, plan Plan) (Deal, error) {
	members := slices.SortedFunc(slices.Values(plan.Members), wire.Baseboard.Compare)
	config := Configuration{
		RackID:      plan.RackID,
		Epoch:       plan.Epoch,
		Coordinator: plan.Coordinator,
		Members:     make([]Member, len(members)),
		Threshold:   Threshold(len(members)),
	}
	for i, b := range members {
		config.Members[i].Baseboard = b
	}
	if err := config.Validate(); err != nil {
		return Deal{}, fmt.Errorf("split rack secret: %w", err)
	}

	poly, err := randomPolynomial(random, config.Threshold)
	if err != nil {
		return Deal{}, fmt.Errorf("split rack secret: %w", err)
	}
	deal := Deal{
		Secret:      newRackSecret(poly.Coefficient(0)),
		Shares:      make(map[wire.Baseboard]Share, len(members)),
		Commitments: newCommitments(poly, config.Threshold),
	}
	for i, b := range members {
		id := group.Ristretto255.NewScalar().SetUint64(uint64(i + 1))
		share := newShare(secretsharing.Share{ID: id, Value: poly.Evaluate(id)})
		deal.Shares[b] = share
		config.Members[i].ShareDigest = share.Digest()
	}
	config.EncryptedRackSecrets, err = EncryptPrior(random, config.RackID, config.Epoch, deal.Secret, plan.Prior)
	if err != nil {
		return Deal{}, fmt.Errorf("split rack secret: %w", err)
	}
	deal.Config = config
	if err := deal.verify(); err != nil {
		return Deal{}, fmt.Errorf("split rack secret: %w", err)
	}
	return deal, nil
}

// verify is a self-test that runs before any share is sent. It recovers the secret from all shares,
// which checks every digest and confirms that all shares lie on one polynomial.
func (d Deal) verify() error {
	got, err := Recover(d.Config, d.Shares)
	if err != nil {
		return fmt.Errorf("verify shares: %w", err)
	}
	if !got.Equal(d.Secret) || d.Commitments.CheckSecret(got) != nil {
		return errors.New("verify shares: the recovered secret differs from the generated one")
	}
	return nil
}

// randomPolynomial returns a polynomial with threshold uniformly random coefficients, derived only
// from the bytes of random. circl's secretsharing.New is not used, because for Ristretto255 it
// ignores its reader argument and reads the operating system's randomness. Tests could then not
// reproduce a result.
func randomPolynomial(random io.Reader, threshold int) (polynomial.Polynomial, error) {
	coefficients := make([]group.Scalar, threshold)
	for i := range coefficients {
		var seed [64]byte
		if _, err := io.ReadFull(random, seed[:]); err != nil {
			return polynomial.Polynomial{}, fmt.Errorf("read randomness: %w", err)
		}
		coefficients[i] = group.Ristretto255.HashToScalar(seed[:], []byte("muster/quorum/v1/coefficient"))
	}
	return polynomial.New(coefficients), nil
}
