package quorum

import (
	"crypto/sha3"
	"crypto/subtle"
	"errors"
	"fmt"

	"github.com/cloudflare/circl/group"
	"github.com/cloudflare/circl/secretsharing"

	"muster/wire"
)

// ShareSize is the length of a plaintext key share in bytes.
const ShareSize = 64

// A Share is the Shamir share of a rack secret that one sled holds: a point on a polynomial whose
// value at zero is the secret. Its plaintext form is two 32-byte Ristretto255 scalars: the non-zero
// ID (the x coordinate), then the value (the y coordinate). A Share is immutable, prints as
// "[hidden]" and must be compared with Equal. The zero value is empty.
type Share struct {
	redacted // supplies the methods that print and marshal "[hidden]"

	reveal func() [ShareSize]byte // a closure, so that fmt cannot print the bytes; nil in the zero value
}

// ParseShare parses a 64-byte plaintext share. Both scalars must be reduced modulo the group order,
// and the ID must not be zero. Errors never include the input bytes.
func ParseShare(b []byte) (Share, error) {
	if len(b) != ShareSize {
		return Share{}, fmt.Errorf("parse key share: want %d bytes, got %d", ShareSize, len(b))
	}
	id, value := group.Ristretto255.NewScalar(), group.Ristretto255.NewScalar()
	if id.UnmarshalBinary(b[:32]) != nil || value.UnmarshalBinary(b[32:]) != nil || id.IsZero() {
		return Share{}, errors.New("parse key share: want two reduced scalars, the first of them non-zero")
	}
	return newShare(secretsharing.Share{ID: id, Value: value}), nil
}

func newShare(p secretsharing.Share) Share {
	b := [ShareSize]byte(append(mustMarshal(p.ID), mustMarshal(p.Value)...))
	return Share{reveal: func() [ShareSize]byte { return b }}
}

// point converts s to circl's share type. Decoding cannot fail, because the constructors accept
// only valid scalars. The zero Share converts to ID zero, which circl rejects.
func (s Share) point() secretsharing.Share {
	p := secretsharing.Share{ID: group.Ristretto255.NewScalar(), Value: group.Ristretto255.NewScalar()}
	if s.IsZero() {
		return p
	}
	b := s.reveal()
	if p.ID.UnmarshalBinary(b[:32]) != nil || p.Value.UnmarshalBinary(b[32:]) != nil {
		panic("key share: not two reduced scalars")
	}
	return p
}

// Reveal returns a copy of the 64 plaintext bytes, or nil for the zero value.
func (s Share) Reveal() []byte {
	if s.reveal == nil {
		return nil
	}
	b := s.reveal()
	return b[:]
}

// IsZero reports whether s is the zero value.
func (s Share) IsZero() bool { return s.reveal == nil }

// Equal compares two shares in constant time. Two zero values are equal.
func (s Share) Equal(other Share) bool {
	return subtle.ConstantTimeCompare(s.Reveal(), other.Reveal()) == 1
}

// Digest returns the SHA3-256 hash of the plaintext share. A [Configuration] has this digest for
// each member.
func (s Share) Digest() Digest { return Digest(sha3.Sum256(s.Reveal())) }

// Reasons for rejecting a share. They are wrapped in a [*ShareError]; test for them with errors.Is.
var (
	// ErrNotMember means that the configuration does not list the sled.
	ErrNotMember = errors.New("not a member of the configuration")
	// ErrShareMismatch means that the share does not match its digest in the configuration, or is
	// not on the polynomial that the Feldman [Commitments] describe.
	ErrShareMismatch = errors.New("key share does not match")
	// ErrShareRepeated means that another member supplied a share with the same ID.
	ErrShareRepeated = errors.New("key share has the same ID as another member's share")
)

// A ShareError reports which sled's share was rejected, and why.
type ShareError struct {
	Member wire.Baseboard
	Err    error
}

// Error returns the sled's baseboard and the reason.
func (e *ShareError) Error() string { return fmt.Sprintf("key share of %v: %v", e.Member, e.Err) }

// Unwrap returns the reason.
func (e *ShareError) Unwrap() error { return e.Err }

// CheckShare verifies s against the digest that c lists for member. On failure it returns a
// [*ShareError] that wraps [ErrNotMember] or [ErrShareMismatch].
func (c Configuration) CheckShare(member wire.Baseboard, s Share) error {
	want, listed := c.ShareDigest(member)
	switch {
	case !listed:
		return &ShareError{member, ErrNotMember}
	case s.IsZero() || s.Digest() != want:
		return &ShareError{member, ErrShareMismatch}
	}
	return nil
}
