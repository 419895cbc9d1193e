// Package seal encrypts the values of secrets, and defines where the bucket of secrets stores them.
// Start with [NewKey].
//
// A sealed value is a format byte, the key's id, a random nonce, and the output of AES-256-GCM. Its
// associated data are the first two of those and the value's key in the bucket, so a value that is
// copied to another secret or version does not open.
package seal

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
)

const (
	format    = 1
	idLen     = 8
	prefixLen = 1 + idLen
)

// Key seals and opens values. A nil Key opens nothing, and has the id "".
type Key struct {
	// Replaces is the id of a lost key, which this one may succeed in [Marker]. It is "" for none.
	Replaces string

	prefix []byte // the format and the id
	aead   cipher.AEAD
	mac    []byte
}

// NewKey derives the key of a cluster from its secret.
func NewKey(secret [32]byte) *Key {
	// These calls fail only for other sizes.
	material, _ := hkdf.Key(sha256.New, secret[:], nil, "muster sealed values", 32+32+idLen)
	block, _ := aes.NewCipher(material[:32])
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	return &Key{prefix: append([]byte{format}, material[64:]...), aead: aead, mac: material[32:64]}
}

// ID identifies the key, and reveals nothing about it.
func (k *Key) ID() string {
	if k == nil {
		return ""
	}
	return KeyID(k.prefix)
}

// KeyID returns the id of the key that has sealed a value, or "" if the value is malformed.
func KeyID(sealed []byte) string {
	if len(sealed) < prefixLen || sealed[0] != format {
		return ""
	}
	return hex.EncodeToString(sealed[1:prefixLen])
}

// Seal encrypts a value for the given key of the bucket.
func (k *Key) Seal(bucketKey string, value []byte) []byte {
	return k.aead.Seal(bytes.Clone(k.prefix), nil, value, k.associated(bucketKey))
}

// ErrOtherKey means that a value is intact as far as is known, but needs another key.
var ErrOtherKey = errors.New("it is sealed with another key")

var errDamaged = errors.New("it is damaged, or belongs to another secret")

// Open reverses [Key.Seal].
func (k *Key) Open(bucketKey string, sealed []byte) ([]byte, error) {
	if id := KeyID(sealed); id == "" {
		return nil, errDamaged
	} else if id != k.ID() {
		return nil, fmt.Errorf("%w (%s)", ErrOtherKey, id)
	}
	value, err := k.aead.Open(nil, nil, sealed[prefixLen:], k.associated(bucketKey))
	if err != nil {
		return nil, errDamaged
	}
	return value, nil
}

func (k *Key) associated(bucketKey string) []byte { return slices.Concat(k.prefix, []byte(bucketKey)) }

// Blind turns the hash of a value into one with which only the key's holder can test guesses.
func (k *Key) Blind(digest string) string {
	h := hmac.New(sha256.New, k.mac)
	h.Write([]byte(digest))
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// The keys below all match _value.*.*, which the NATS users of earlier releases may write. No name
// contains "=".
const (
	valuePrefix  = "_value."
	sealedSuffix = "=sealed"

	// Marker holds the id of the key with which all new values are sealed. It is absent until
	// sealing begins.
	Marker = valuePrefix + "=key.id"
)

// ClearKey returns the bucket key of a value that is not sealed.
func ClearKey(secret, version string) string { return valuePrefix + secret + "." + version }

// SealedKey returns the bucket key of a sealed value. It differs from [ClearKey], so that a replica
// of an earlier release never gives ciphertext to a hive.
func SealedKey(secret, version string) string { return ClearKey(secret, version) + sealedSuffix }

// ParseKey reverses [ClearKey] and [SealedKey]. It returns no secret for any other key.
func ParseKey(bucketKey string) (secret, version string, isSealed bool) {
	rest, isValue := strings.CutPrefix(bucketKey, valuePrefix)
	if !isValue || bucketKey == Marker {
		return "", "", false
	}
	rest, isSealed = strings.CutSuffix(rest, sealedSuffix)
	secret, version, _ = strings.Cut(rest, ".")
	return secret, version, isSealed
}
