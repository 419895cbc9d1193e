package quorum

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"

	"github.com/nats-io/nkeys"
)

// An ExchangeKey is the NATS curve key pair (xkey) with which a sled encrypts and decrypts shares
// in transit. An ExchangeKey prints as "[hidden]". The zero value is not usable.
type ExchangeKey struct {
	redacted

	pair   func() nkeys.KeyPair // a closure, so that fmt cannot print the private key
	public string
}

// ErrNotCurveKey means that a string is not a valid NATS curve key. Public keys start with "X" and
// seeds with "SX".
var ErrNotCurveKey = errors.New("not a NATS curve key")

// NewExchangeKey generates a key pair from 32 bytes read from random.
func NewExchangeKey(random io.Reader) (ExchangeKey, error) {
	pair, err := nkeys.CreateCurveKeysWithRand(random)
	if err != nil {
		return ExchangeKey{}, fmt.Errorf("generate exchange key: %w", err)
	}
	return newExchangeKey(pair)
}

// ParseExchangeKey restores a key pair from the seed that [ExchangeKey.Reveal] returned. It fails
// with [ErrNotCurveKey] if the seed is invalid.
func ParseExchangeKey(seed []byte) (ExchangeKey, error) {
	pair, err := nkeys.FromCurveSeed(seed)
	if err != nil {
		return ExchangeKey{}, fmt.Errorf("parse exchange key seed: %w", ErrNotCurveKey)
	}
	return newExchangeKey(pair)
}

func newExchangeKey(pair nkeys.KeyPair) (ExchangeKey, error) {
	public, err := pair.PublicKey()
	if err != nil {
		return ExchangeKey{}, fmt.Errorf("derive public exchange key: %w", err)
	}
	return ExchangeKey{pair: func() nkeys.KeyPair { return pair }, public: public}, nil
}

// Public returns the public key, which starts with "X". A sled publishes it to the other sleds as
// part of its identity.
func (k ExchangeKey) Public() string { return k.public }

// Reveal returns the private seed, which starts with "SX".
func (k ExchangeKey) Reveal() ([]byte, error) { return k.pair().Seed() }

// CheckPublicKey returns [ErrNotCurveKey] unless key is a valid public curve key.
func CheckPublicKey(key string) error {
	// nkeys does not check the length before encrypting, and panics on a longer key.
	if len(key) != 56 || !nkeys.IsValidPublicCurveKey(key) {
		return ErrNotCurveKey
	}
	return nil
}

// ErrCannotOpen means that a sealed share could not be decrypted. It was encrypted to a different
// key, came from a different sender, or was modified; these causes cannot be distinguished.
var ErrCannotOpen = errors.New("cannot decrypt the sealed key share")

// Seal encrypts s to the public key recipientKey and authenticates it with k. The result is an
// xkeys sealed message in base64, 144 characters long. The 24-byte nonce is read from random. Seal
// fails if s is empty, if recipientKey is invalid ([ErrNotCurveKey]), or if reading from random
// fails.
func (k ExchangeKey) Seal(random io.Reader, s Share, recipientKey string) (string, error) {
	if s.IsZero() {
		return "", errors.New("seal key share: the share is empty")
	}
	if err := CheckPublicKey(recipientKey); err != nil {
		return "", fmt.Errorf("seal key share: %w", err)
	}
	sealed, err := k.pair().SealWithRand(s.Reveal(), recipientKey, random)
	if err != nil {
		return "", fmt.Errorf("seal key share: %w", err)
	}
	return base64.StdEncoding.EncodeToString(sealed), nil
}

// Open reverses Seal. senderKey is the public key of the sled that sealed the share. Open fails
// with [ErrNotCurveKey], [ErrCannotOpen] or an error from [ParseShare]. It does not check that the
// share is the expected one; use [Configuration.CheckShare] for that.
func (k ExchangeKey) Open(sealed, senderKey string) (Share, error) {
	if err := CheckPublicKey(senderKey); err != nil {
		return Share{}, fmt.Errorf("open key share: sender: %w", err)
	}
	raw, err := base64.StdEncoding.Strict().DecodeString(sealed)
	if err != nil {
		return Share{}, fmt.Errorf("open key share: not base64: %w", ErrCannotOpen)
	}
	plain, err := k.pair().Open(raw, senderKey)
	if err != nil {
		return Share{}, fmt.Errorf("open key share: %w", ErrCannotOpen)
	}
	return ParseShare(plain)
}
