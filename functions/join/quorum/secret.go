package quorum

import (
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"

	"github.com/cloudflare/circl/group"
)

// This file defines RackSecret and the redaction that keeps secret values out of logs and output.

const redactedText = "[hidden]"

// redacted makes any type that embeds it appear as "[hidden]" in fmt output, in JSON and other text
// encodings, and in slog.
//
// The embedding type must also store its secret in a closure. When a value is an unexported field
// of another struct, fmt bypasses these methods and prints the value by reflection; with a verb
// such as %s it even follows pointers. Reflection cannot reach the variables of a closure.
type redacted struct{}

// String returns "[hidden]".
func (redacted) String() string { return redactedText }

// GoString returns "[hidden]".
func (redacted) GoString() string { return redactedText }

// Format writes "[hidden]" for every verb and flag.
func (redacted) Format(s fmt.State, _ rune) { _, _ = io.WriteString(s, redactedText) }

// MarshalJSON returns "[hidden]". To store the real value, call the Reveal method of the embedding
// type.
func (redacted) MarshalJSON() ([]byte, error) { return []byte(`"` + redactedText + `"`), nil }

// MarshalText returns "[hidden]".
func (redacted) MarshalText() ([]byte, error) { return []byte(redactedText), nil }

// LogValue returns "[hidden]".
func (redacted) LogValue() slog.Value { return slog.StringValue(redactedText) }

// SecretSize is the length of a rack secret in bytes.
const SecretSize = 32

// A RackSecret is the secret that is split among the sleds of a rack, so that a majority of them
// can recover it. It is a uniformly random Ristretto255 scalar. A RackSecret is immutable, prints
// as "[hidden]" and must be compared with Equal. The zero value is empty.
type RackSecret struct {
	redacted

	reveal func() [SecretSize]byte // nil in the zero value
}

// ParseRackSecret parses the output of [RackSecret.Reveal]: a 32-byte scalar, reduced modulo the
// group order.
func ParseRackSecret(b []byte) (RackSecret, error) {
	s := group.Ristretto255.NewScalar()
	if err := s.UnmarshalBinary(b); err != nil {
		return RackSecret{}, fmt.Errorf("parse rack secret: want a reduced scalar of %d bytes", SecretSize)
	}
	return newRackSecret(s), nil
}

func newRackSecret(s group.Scalar) RackSecret {
	b := [SecretSize]byte(mustMarshal(s))
	return RackSecret{reveal: func() [SecretSize]byte { return b }}
}

// scalar converts s to circl's scalar type. It panics if s is the zero value.
func (s RackSecret) scalar() group.Scalar {
	v := group.Ristretto255.NewScalar()
	if v.UnmarshalBinary(s.Reveal()) != nil {
		panic("rack secret: not a reduced scalar") // the constructors accept only valid scalars
	}
	return v
}

// Reveal returns a copy of the 32 secret bytes, or nil for the zero value.
func (s RackSecret) Reveal() []byte {
	if s.reveal == nil {
		return nil
	}
	b := s.reveal()
	return b[:]
}

// IsZero reports whether s is the zero value.
func (s RackSecret) IsZero() bool { return s.reveal == nil }

// Equal compares two secrets in constant time. Two zero values are equal.
func (s RackSecret) Equal(other RackSecret) bool {
	return subtle.ConstantTimeCompare(s.Reveal(), other.Reveal()) == 1
}

// Fingerprint returns an identifier for s that is safe to print: the first 8 bytes of a
// domain-separated SHA3-256 hash, as 16 hex digits.
func Fingerprint(s RackSecret) string {
	h := newDomainHash("fingerprint")
	h.Write(s.Reveal())
	return hex.EncodeToString(h.Sum(nil)[:8])
}

// mustMarshal returns the 32-byte encoding of a Ristretto255 scalar or group element.
func mustMarshal(v interface{ MarshalBinary() ([]byte, error) }) []byte {
	b, err := v.MarshalBinary()
	if err != nil || len(b) != SecretSize {
		panic("marshal Ristretto255 value: not 32 bytes") // circl never fails here
	}
	return b
}
