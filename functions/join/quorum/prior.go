package quorum

import (
	"bytes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha3"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"golang.org/x/crypto/chacha20poly1305"
)

// This file encrypts the secrets of earlier epochs under the secret of a new epoch, so that they
// remain recoverable.

// Secrets maps the epochs of one rack to their rack secrets.
type Secrets map[uint64]RackSecret

// Hex is a byte slice whose text form is hex digits, written in lower case and accepted in either
// case.
type Hex []byte

// MarshalText encodes h as hex digits.
func (h Hex) MarshalText() ([]byte, error) { return []byte(hex.EncodeToString(h)), nil }

// UnmarshalText decodes hex digits.
func (h *Hex) UnmarshalText(text []byte) error {
	b, err := hex.DecodeString(string(text))
	if err != nil {
		return errors.New("want hex digits")
	}
	*h = b
	return nil
}

// EncryptedRackSecrets holds the secrets of all earlier committed epochs, encrypted under the
// secret of the [Configuration] that contains it. Its JSON form is {"salt":"64 hex
// digits","data":"hex"}.
//
// The key is derived from that configuration's secret and the salt with HKDF-SHA3-256. The cipher
// is ChaCha20-Poly1305 with a zero nonce, which is safe because each key is used only once. The
// rack ID and epoch are bound in as both the HKDF info and the AEAD additional data. The plaintext
// has one 40-byte entry per epoch, in ascending order: the epoch as a big-endian uint64, followed
// by its secret.
type EncryptedRackSecrets struct {
	// Salt is 32 random bytes, generated for each encryption.
	Salt Hex `json:"salt"`
	// Data is the ciphertext followed by the 16-byte authentication tag.
	Data Hex `json:"data"`
}

const (
	saltSize  = 32
	entrySize = 8 + SecretSize // one plaintext entry: an epoch and its secret
)

func (e *EncryptedRackSecrets) equal(other *EncryptedRackSecrets) bool {
	if e == nil || other == nil {
		return e == other
	}
	return bytes.Equal(e.Salt, other.Salt) && bytes.Equal(e.Data, other.Data)
}

// validate checks the lengths of the salt and the ciphertext, which needs no key. field is the JSON
// path of e to use in errors.
func (e *EncryptedRackSecrets) validate(field string) error {
	var violations ruleErrors
	if len(e.Salt) != saltSize {
		violations.add(RuleEncryptedRackSecrets, field+".salt", "want %d bytes in hex, got %d", saltSize, len(e.Salt))
	}
	if n := len(e.Data) - chacha20poly1305.Overhead; n <= 0 || n%entrySize != 0 {
		violations.add(RuleEncryptedRackSecrets, field+".data", "want %d hex-encoded bytes per prior epoch plus a %d-byte tag, got %d bytes",
			entrySize, chacha20poly1305.Overhead, len(e.Data))
	}
	return violations.err()
}

// EncryptPrior encrypts prior under secret, the secret of the given epoch. It returns nil if prior
// is empty. It fails with a violation of RulePriorEpoch if prior contains an empty secret or an
// epoch outside 1 to epoch-1. The only other error is a failure to read from random.
func EncryptPrior(random io.Reader, rackID string, epoch uint64, secret RackSecret, prior Secrets) (*EncryptedRackSecrets, error) {
	if len(prior) == 0 {
		return nil, nil
	}
	plaintext := make([]byte, 0, len(prior)*entrySize)
	for _, e := range slices.Sorted(maps.Keys(prior)) {
		if e < 1 || e >= epoch || prior[e].IsZero() {
			return nil, &RuleError{RulePriorEpoch, "prior",
				fmt.Sprintf("want non-empty secrets of epochs 1 to %d; the entry for epoch %d is empty or out of range", epoch-1, e)}
		}
		plaintext = binary.BigEndian.AppendUint64(plaintext, e)
		plaintext = append(plaintext, prior[e].Reveal()...)
	}
	salt := make([]byte, saltSize)
	if _, err := io.ReadFull(random, salt); err != nil {
		return nil, fmt.Errorf("read randomness: %w", err)
	}
	aead, context := priorCipher(rackID, epoch, secret, salt)
	data := aead.Seal(nil, make([]byte, aead.NonceSize()), plaintext, context)
	return &EncryptedRackSecrets{Salt: salt, Data: data}, nil
}

// ErrCannotDecrypt means that the prior secrets could not be decrypted. Either the secret, rack ID
// or epoch is wrong, or the data was modified; these causes cannot be distinguished.
var ErrCannotDecrypt = errors.New("cannot decrypt the prior rack secrets")

// DecryptPrior reverses [EncryptPrior]. It returns an empty map if e is nil. The error is
// [ErrCannotDecrypt] or a violation of RuleEncryptedRackSecrets.
func DecryptPrior(rackID string, epoch uint64, secret RackSecret, e *EncryptedRackSecrets) (Secrets, error) {
	if e == nil {
		return Secrets{}, nil
	}
	if err := e.validate("encrypted_rack_secrets"); err != nil {
		return nil, err
	}
	aead, context := priorCipher(rackID, epoch, secret, e.Salt)
	plaintext, err := aead.Open(nil, make([]byte, aead.NonceSize()), e.Data, context)
	if err != nil {
		return nil, ErrCannotDecrypt
	}
	prior := Secrets{}
	last := uint64(0)
	for entry := range slices.Chunk(plaintext, entrySize) {
		priorEpoch := binary.BigEndian.Uint64(entry)
		s, err := ParseRackSecret(entry[8:])
		if err != nil || priorEpoch <= last || priorEpoch >= epoch {
			return nil, ErrCannotDecrypt // EncryptPrior never produces such an entry
		}
		prior[priorEpoch], last = s, priorEpoch
	}
	return prior, nil
}

// Secrets takes the secret of c's epoch and returns it together with the decrypted secrets of all
// earlier committed epochs. Once c is committed, the result is the Prior field of the [Plan] from
// which the next epoch is generated. The errors are those of [DecryptPrior].
func (c Configuration) Secrets(secret RackSecret) (Secrets, error) {
	all, err := DecryptPrior(c.RackID, c.Epoch, secret, c.EncryptedRackSecrets)
	if err != nil {
		return nil, err
	}
	all[c.Epoch] = secret
	return all, nil
}

// priorCipher derives the key and returns the cipher along with the context, which callers pass as
// additional data. The rack ID is length-prefixed so that each pair of rack ID and epoch has a
// distinct context.
func priorCipher(rackID string, epoch uint64, secret RackSecret, salt []byte) (cipher.AEAD, []byte) {
	context := []byte("muster/quorum/v1/prior-secrets\x00")
	context = binary.BigEndian.AppendUint64(context, uint64(len(rackID)))
	context = append(context, rackID...)
	context = binary.BigEndian.AppendUint64(context, epoch)
	key, err := hkdf.Key(sha3.New256, secret.Reveal(), salt, string(context), chacha20poly1305.KeySize)
	if err != nil {
		panic(fmt.Sprintf("derive key: %v", err)) // fails only for keys longer than 8160 bytes
	}
	aead, err := chacha20poly1305.New(key)
	if err != nil {
		panic(fmt.Sprintf("create cipher: %v", err)) // fails only for a wrong key size
	}
	return aead, context
}
