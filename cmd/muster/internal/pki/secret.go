// Package pki derives the certificate authority (CA) of a `muster server` cluster from its secret,
// and issues the nodes' TLS certificates. Every node holds the secret and signs its own
// certificate, so no certificate is ever copied or renewed by hand. Start with [Secret.CA].
//
// Routes between nodes trust any certificate from the CA, so it must never issue one to a client.
package pki

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"errors"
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

// ParseSecret reverses [Secret.Text]. It ignores surrounding white space and a byte order mark.
func ParseSecret(text []byte) (s Secret, err error) {
	digits, hasPrefix := bytes.CutPrefix(bytes.Trim(text, "\ufeff \t\r\n"), []byte(secretPrefix))
	decoded, err := hex.DecodeString(string(digits))
	if !hasPrefix || err != nil || len(decoded) != len(s) {
		return s, errors.New("the file does not hold a secret from muster server keygen")
	}
	return Secret(decoded), nil
}
