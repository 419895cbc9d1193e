package enrol

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/nats-io/nkeys"

	"muster/internal/ctxtime"
	"muster/internal/server/users"
)

// BearerPrefix begins a bearer token. The seed of a user's key follows, in lower case. Package cli hides
// such words in logs and errors.
const BearerPrefix = "mu1_bearer_"

// Bearer redeems a token for a new key, and returns that key as a bearer token. While the cluster is
// unavailable, it retries until ctx ends.
func Bearer(ctx context.Context, token users.Token) (string, error) {
	key, err := NewKey()
	if err != nil {
		return "", err
	}
	seed, err := key.Seed()
	if err != nil {
		return "", err
	}
	for {
		if _, err := request(ctx, token, key, ""); err == nil {
			return BearerPrefix + strings.ToLower(string(seed)), nil
		} else if users.AsRefusal(err).Reason != users.Unavailable || !ctxtime.Sleep(ctx, 200*time.Millisecond) {
			return "", err
		}
	}
}

// ParseBearer returns the key in a bearer token. Its errors do not quote text.
func ParseBearer(text string) (k Key, err error) {
	seed, hasPrefix := strings.CutPrefix(text, BearerPrefix)
	if !hasPrefix {
		return k, errors.New("this is not a token from muster user add --bearer, which begins with " + BearerPrefix)
	}
	const seedLen = 58
	if k.KeyPair, err = nkeys.FromSeed([]byte(strings.ToUpper(seed))); err == nil && len(seed) == seedLen {
		k.Public, err = k.PublicKey()
	}
	if err != nil || !nkeys.IsValidPublicUserKey(k.Public) {
		return Key{}, errors.New("the token is incomplete or has a typo; copy it again")
	}
	return k, nil
}
