package quorum

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cloudflare/circl/group"
	"github.com/cloudflare/circl/math/polynomial"
	"github.com/cloudflare/circl/secretsharing"

	"muster/wire"
)

// This file reconstructs a rack's secret from its Shamir shares.

// A TooFewSharesError reports that [Recover] was given fewer shares than the threshold.
type TooFewSharesError struct {
	Have, Need, Members int // shares supplied, shares required, and size of the trust quorum
}

// Error returns a message with the three counts.
func (e *TooFewSharesError) Error() string {
	return fmt.Sprintf("have %d key shares, need %d of %d", e.Have, e.Need, e.Members)
}

// Recover reconstructs the rack secret of c from shares, which is keyed by the member that holds
// each share. A single invalid share causes an error even if enough valid shares remain, so that
// corruption is never hidden. Callers should check each share with [Configuration.CheckShare] when
// it arrives.
//
// The error wraps one of the following:
//
//   - the rule violations of an invalid configuration ([Violations] lists them);
//   - one [*ShareError] per rejected share, sorted by member and combined with errors.Join;
//   - a [*TooFewSharesError];
//   - [ErrUneven].
func Recover(c Configuration, shares map[wire.Baseboard]Share) (RackSecret, error) {
	secret, err := recoverSecret(c, shares)
	if err != nil {
		return RackSecret{}, fmt.Errorf("recover rack secret: %w", err)
	}
	return secret, nil
}

// ErrUneven means that the shares are inconsistent: each matches its digest in the configuration,
// but they do not lie on one polynomial. The coordinator is faulty.
var ErrUneven = errors.New("key shares are inconsistent: they do not belong to the same secret")

func recoverSecret(c Configuration, shares map[wire.Baseboard]Share) (RackSecret, error) {
	if err := c.Validate(); err != nil {
		return RackSecret{}, err
	}
	points, err := checkedPoints(c, shares)
	if err != nil {
		return RackSecret{}, err
	}
	if len(points) < c.Threshold {
		return RackSecret{}, &TooFewSharesError{len(points), c.Threshold, len(c.Members)}
	}
	// Shares beyond the threshold are not needed for recovery. They serve as a consistency check.
	enough, surplus := points[:c.Threshold], points[c.Threshold:]
	if !onSamePolynomial(enough, surplus) {
		return RackSecret{}, ErrUneven
	}
	secret, err := secretsharing.Recover(uint(c.Threshold-1), enough)
	if err != nil {
		return RackSecret{}, err
	}
	return newRackSecret(secret), nil
}

// checkedPoints verifies each share and returns the shares as polynomial points, sorted by member.
// It rejects duplicate share IDs, on which circl's Recover would panic.
func checkedPoints(c Configuration, shares map[wire.Baseboard]Share) ([]secretsharing.Share, error) {
	var points []secretsharing.Share
	var errs []error
	seenIDs := map[[32]byte]bool{}
	for _, member := range slices.SortedFunc(maps.Keys(shares), wire.Baseboard.Compare) {
		share := shares[member]
		if err := c.CheckShare(member, share); err != nil {
			errs = append(errs, err)
			continue
		}
		point := share.point()
		id := [32]byte(mustMarshal(point.ID))
		if seenIDs[id] {
			errs = append(errs, &ShareError{member, ErrShareRepeated})
			continue
		}
		seenIDs[id] = true
		points = append(points, point)
	}
	return points, errors.Join(errs...)
}

// onSamePolynomial reports whether every point in b lies on the polynomial that interpolates the
// points in a.
func onSamePolynomial(a, b []secretsharing.Share) bool {
	if len(b) == 0 {
		return true
	}
	ids, values := make([]group.Scalar, len(a)), make([]group.Scalar, len(a))
	for i, p := range a {
		ids[i], values[i] = p.ID, p.Value
	}
	poly := polynomial.NewLagrangePolynomial(ids, values)
	return !slices.ContainsFunc(b, func(p secretsharing.Share) bool {
		return !poly.Evaluate(p.ID).IsEqual(p.Value)
	})
}
