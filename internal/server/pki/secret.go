// Package pki derives the certificate authority (CA) of a `muster server` cluster from its secret,
// and issues the nodes' TLS certificates. Every node holds the secret and signs its own
// certificate, so no certificate is ever copied or renewed by hand. Start with [Secret.CA].
//
// Routes between nodes trust any certificate from the CA, so it must never issue one to a client.
package pki

import (
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strings"

	"muster/internal/textfile"
)

// Secret is the one secret that all nodes of a cluster share.
type Secret [32]byte

// secretPrefix begins a secret's text. Package cli hides words with this prefix in logs and errors.
const secretPrefix = "mu1_secret_"

// NewSecret returns a random secret.
func NewSecret() (s Secret) {
	_, _ = rand.Read(s[:]) // never fails
	return s
}

// Text returns the contents of a secret file.
func (s Secret) Text() []byte { return []byte(secretPrefix + hex.EncodeToString(s[:]) + "\n") }

// SignBackup returns the MAC with which a cluster authenticates a backup that has the given digest.
func (s Secret) SignBackup(digest []byte) []byte {
	key, _ := hkdf.Key(sha256.New, s[:], nil, "muster backup", sha256.Size) // fails only for a longer key
	h := hmac.New(sha256.New, key)
	h.Write(digest)
	return h.Sum(nil)
}

// ReadSecret reads a secret file.
func ReadSecret(file string) (Secret, error) {
	text, err := textfile.Read(file)
	if err != nil {
		return Secret{}, err
	}
	return ParseSecret(text)
}

// ParseSecret reverses [Secret.Text]. It ignores what [textfile.Word] drops.
func ParseSecret(text []byte) (s Secret, err error) {
	digits, hasPrefix := strings.CutPrefix(textfile.Word(string(text)), secretPrefix)
	decoded, err := hex.DecodeString(digits)
	if !hasPrefix {
		return s, errors.New("the file does not hold a secret from muster server keygen, or has other text before it")
	} else if err != nil || len(decoded) != len(s) {
		return s, errors.New("the secret is incomplete, or has other text after it; copy the file again")
	}
	return Secret(decoded), nil
}
