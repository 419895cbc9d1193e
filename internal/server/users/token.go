package users

import (
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"

	"muster/internal/server/pki"
	"muster/internal/textfile"
)

// Token holds everything that an enrolment needs. Only its holder has the secret; the cluster
// stores a hash of it.
type Token struct {
	Secret [secretLen]byte
	Role   string // a role, or AnyHive
	Cluster
}

// Cluster says how to reach and recognize a cluster.
type Cluster struct {
	Nodes []string `json:"nodes"` // host:port
	Pin   pki.Pin  `json:"pin"`
}

// URL returns the nodes as a list of NATS URLs.
func (c Cluster) URL() string { return "tls://" + strings.Join(c.Nodes, ",tls://") }

const (
	// tokenPrefix begins a token's text. Package cli hides such words in logs and errors.
	tokenPrefix = "mu1_"

	secretLen = 16
	hashLen   = 2 * sha256.Size // in hexadecimal
	idLen     = 12              // a token's ID is the start of its hash
)

// tokenEncoding has no punctuation, so a double click selects a whole token.
var tokenEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

func hashOf(secret []byte) string { return fmt.Sprintf("%x", sha256.Sum256(secret)) }

// Hash returns the hash of the token's secret.
func (t Token) Hash() string { return hashOf(t.Secret[:]) }

// ID returns the name under which the token is listed. It is not secret.
func (t Token) ID() string { return t.Hash()[:idLen] }

// Text encodes the token as one word: the secret, the pin, the role and the nodes, and a checksum.
func (t Token) Text() string {
	b, _ := hex.AppendDecode(t.Secret[:], []byte(t.Pin)) // a pin is hexadecimal
	b = append(b, t.Role+" "+strings.Join(t.Nodes, " ")...)
	return tokenPrefix + tokenEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)))
}

// ParseToken reverses [Token.Text]. It ignores what [textfile.Word] drops, so a token survives being
// quoted, or wrapped in an email. Its errors do not quote text.
func ParseToken(text string) (t Token, err error) {
	before, encoded, hasPrefix := strings.Cut(strings.ToLower(textfile.Word(text)), tokenPrefix)
	switch {
	case !hasPrefix:
		return t, errors.New("this is not a token from muster user add, which begins with " + tokenPrefix)
	case strings.HasPrefix(encoded, "secret_"):
		return t, errors.New("this is the cluster's secret, not a token from muster user add")
	case before != "" || strings.Contains(encoded, tokenPrefix):
		return t, errors.New("there is other text beside the token; give only one word, which begins with " + tokenPrefix)
	}
	errDamaged := errors.New("the token is incomplete, has a typo, or is followed by other text; copy it again")
	b, err := tokenEncoding.DecodeString(encoded)
	const namesAt = secretLen + sha256.Size
	sumAt := len(b) - crc32.Size
	if err != nil || sumAt < namesAt || crc32.ChecksumIEEE(b[:sumAt]) != binary.BigEndian.Uint32(b[sumAt:]) {
		return t, errDamaged
	}
	names := strings.Fields(string(b[namesAt:sumAt]))
	if len(names) < 2 {
		return t, errDamaged
	}
	return Token{[secretLen]byte(b), names[0], Cluster{names[1:], pki.Pin(hex.EncodeToString(b[secretLen:namesAt]))}}, nil
}
