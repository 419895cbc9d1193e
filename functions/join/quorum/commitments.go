package quorum

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"

	"github.com/cloudflare/circl/group"
	"github.com/cloudflare/circl/math/polynomial"
	"github.com/cloudflare/circl/secretsharing"
)

// Commitments are the Feldman commitments to the polynomial with which [Split] divides a rack's
// secret into Shamir shares. There is one group element per coefficient, so their number equals the
// threshold.
//
// Commitments are public. They allow a member to verify that its share lies on the polynomial, and
// they reveal no more about the secret than a public key reveals about its private key. They prove
// that the members' shares are consistent only if all members received the same commitments. The
// zero value fails every check.
type Commitments struct {
	elements secretsharing.SecretCommitment
}

func newCommitments(p polynomial.Polynomial, threshold int) Commitments {
	elements := make(secretsharing.SecretCommitment, threshold)
	for i := range elements {
		elements[i] = group.Ristretto255.NewElement().MulGen(p.Coefficient(uint(i)))
	}
	return Commitments{elements}
}

// Check returns [ErrShareMismatch] unless s lies on the committed polynomial and that polynomial
// has exactly threshold coefficients.
func (c Commitments) Check(threshold int, s Share) error {
	if threshold < 1 || len(c.elements) != threshold || s.IsZero() || !c.verifyPoint(s.point()) {
		return ErrShareMismatch
	}
	return nil
}

// verifyPoint reports whether p lies on the committed polynomial. It is a faster equivalent of
// circl's secretsharing.Verify, which does a full scalar multiplication per element. Split assigns
// share IDs (x coordinates) of at most six bits, so Horner's rule with double-and-add needs only a
// few additions per element. Variable-time arithmetic is safe here because IDs are public. An ID
// that does not fit in one byte falls back to circl.
func (c Commitments) verifyPoint(p secretsharing.Share) bool {
	g, id := group.Ristretto255, mustMarshal(p.ID)[0]
	if !g.NewScalar().SetUint64(uint64(id)).IsEqual(p.ID) {
		return secretsharing.Verify(uint(len(c.elements)-1), p, c.elements)
	}
	sum := g.Identity()
	for _, e := range slices.Backward(c.elements) {
		next := e.Copy()
		for n := id; n != 0; n >>= 1 {
			if n&1 == 1 {
				next.Add(next, sum)
			}
			sum.Dbl(sum)
		}
		sum = next
	}
	return g.NewElement().MulGen(p.Value).IsEqual(sum)
}

// ErrSecretMismatch means that a rack secret does not match the commitments.
var ErrSecretMismatch = errors.New("rack secret does not match")

// CheckSecret returns [ErrSecretMismatch] unless s is the constant term of the committed
// polynomial.
func (c Commitments) CheckSecret(s RackSecret) error {
	if len(c.elements) == 0 || s.IsZero() {
		return ErrSecretMismatch
	}
	if !group.Ristretto255.NewElement().MulGen(s.scalar()).IsEqual(c.elements[0]) {
		return ErrSecretMismatch
	}
	return nil
}

// MarshalText encodes the concatenated 32-byte elements in base64. The result has at most 728
// characters, so it fits in a message header.
func (c Commitments) MarshalText() ([]byte, error) {
	var all []byte
	for _, e := range c.elements {
		all = append(all, mustMarshal(e)...)
	}
	return base64.StdEncoding.AppendEncode(nil, all), nil
}

// UnmarshalText decodes the output of MarshalText. It requires 2 to 17 valid group elements, which
// is the range of thresholds for 3 to 32 members.
func (c *Commitments) UnmarshalText(text []byte) error {
	const size = 32
	if len(text) > base64.StdEncoding.EncodedLen(size*Threshold(MaxMembers)) {
		return errors.New("parse commitments: too long")
	}
	all, err := base64.StdEncoding.Strict().DecodeString(string(text))
	n := len(all) / size
	if err != nil || len(all)%size != 0 || n < Threshold(MinMembers) {
		return fmt.Errorf("parse commitments: want base64 of %d to %d elements of %d bytes",
			Threshold(MinMembers), Threshold(MaxMembers), size)
	}
	elements := make(secretsharing.SecretCommitment, n)
	for i := range elements {
		elements[i] = group.Ristretto255.NewElement()
		if elements[i].UnmarshalBinary(all[i*size:(i+1)*size]) != nil {
			return fmt.Errorf("parse commitments: element %d is not a valid Ristretto255 element", i)
		}
	}
	c.elements = elements
	return nil
}
