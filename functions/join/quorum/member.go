package quorum

import (
	"bytes"
	"crypto/sha3"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"

	"muster/wire"
)

// This file defines the member entries of a trust quorum configuration, their share digests, and
// their JSON encoding.

// A Digest is a SHA3-256 hash. Its text form is 64 hex digits, written in lower case and accepted
// in either case.
type Digest [32]byte

// String returns d as 64 hex digits.
func (d Digest) String() string { return hex.EncodeToString(d[:]) }

// MarshalText encodes d as 64 hex digits.
func (d Digest) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText decodes 64 hex digits. On error, d is unchanged.
func (d *Digest) UnmarshalText(text []byte) error {
	raw, err := hex.DecodeString(string(text))
	if err != nil || len(raw) != len(d) {
		return errors.New("want 64 hex digits")
	}
	copy(d[:], raw)
	return nil
}

// newDomainHash returns a SHA3-256 hash that is prefixed with purpose, for domain separation.
// [Share.Digest] does not use it, because the wire format defines that digest as a plain SHA3-256.
func newDomainHash(purpose string) *sha3.SHA3 {
	h := sha3.New256()
	h.Write([]byte("muster/quorum/v1/" + purpose + "\x00"))
	return h
}

// A Member is one sled in a [Configuration]. It holds the sled's baseboard and the digest of its
// share. In JSON it is a two-element array:
//
//	[{"part_number":"…","serial_number":"…"},"<64 hex digits>"]
type Member struct {
	Baseboard   wire.Baseboard
	ShareDigest Digest
}

// MarshalJSON encodes m as a [baseboard, digest] array.
func (m Member) MarshalJSON() ([]byte, error) {
	return marshalPair(m.Baseboard, m.ShareDigest.String())
}

// marshalPair encodes the JSON array [b, text]. It concatenates the strings directly when none
// needs escaping, because forming the trust quorum of a large rack encodes tens of thousands of
// pairs.
func marshalPair(b wire.Baseboard, text string) ([]byte, error) {
	if b.Check() != nil || !wire.ValidName(text) {
		return json.Marshal([]any{b, text})
	}
	return []byte(`[{"part_number":"` + b.PartNumber + `","serial_number":"` + b.SerialNumber + `"},"` + text + `"]`), nil
}

var errMemberPair = errors.New("want a two-element array: a baseboard and a digest of 64 hex digits")

// UnmarshalJSON decodes a [baseboard, digest] array. It is strict regardless of the options of the
// calling decoder: the array must have exactly two elements, and the baseboard must have exactly
// its two fields, in lower case. The syntax of the part and serial numbers is checked later, by
// [Configuration.Validate].
func (m *Member) UnmarshalJSON(data []byte) error {
	var pair []json.RawMessage
	if err := json.Unmarshal(data, &pair); err != nil || len(pair) != 2 {
		return errMemberPair
	}
	board, err := decodeBaseboard(pair[0])
	if err != nil {
		return err
	}
	var text *string
	if err := json.Unmarshal(pair[1], &text); err != nil || text == nil {
		return errMemberPair
	}
	var digest Digest
	if err := digest.UnmarshalText([]byte(*text)); err != nil {
		return fmt.Errorf("share digest: %w", err)
	}
	*m = Member{Baseboard: board, ShareDigest: digest}
	return nil
}

// decodeBaseboard decodes a baseboard object and rejects unknown, duplicate and missing fields. It
// reads token by token, because encoding/json has no option to reject duplicate fields or to match
// field names case-sensitively.
func decodeBaseboard(data []byte) (wire.Baseboard, error) {
	var b wire.Baseboard
	remaining := map[string]*string{"part_number": &b.PartNumber, "serial_number": &b.SerialNumber}
	dec := json.NewDecoder(bytes.NewReader(data))
	if start, err := dec.Token(); err != nil || start != json.Delim('{') {
		return wire.Baseboard{}, errMemberPair
	}
	for dec.More() {
		key, err := dec.Token()
		if err != nil {
			return wire.Baseboard{}, errMemberPair
		}
		name, _ := key.(string)
		field, ok := remaining[name]
		if !ok {
			return wire.Baseboard{}, errors.New("baseboard: unknown or duplicate field")
		}
		delete(remaining, name)
		value, err := dec.Token()
		text, isString := value.(string)
		if err != nil || !isString {
			return wire.Baseboard{}, fmt.Errorf("baseboard: %s: want a string", name)
		}
		*field = text
	}
	if len(remaining) > 0 {
		return wire.Baseboard{}, errors.New("baseboard: want part_number and serial_number")
	}
	return b, nil
}
