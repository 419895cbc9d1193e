package connection

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"muster/cmd/muster/perms"
	"muster/internal/dial"
	"muster/internal/textfile"
)

// This file translates NATS users' public keys into readable names. Muster records the author of a
// change as a public key, and commands show the name instead when a local file provides it.

var (
	userKey = regexp.MustCompile(`\bU[A-Z2-7]{55}\b`) // a user's public nkey
	// keyWithName matches a user's line in accounts.conf, the NATS server config that the command
	// `muster perms` generates. It captures the public key, and the user name in the trailing
	// comment.
	keyWithName = regexp.MustCompile(`nkey: *"?(U[A-Z2-7]{55})"?[ ,}]*# *(\S+)`)
)

// Named returns a function that replaces the public user keys in a text with user names. It looks
// for names in accounts.conf files first and then in NATS contexts, in the directories listed by
// [dial.Flags.Dirs]. The files are read once, and only when a text contains a key. Unknown keys are
// left unchanged.
func (c Flags) Named() func(text string) string {
	dirs := sync.OnceValue(dial.Flags(c).Dirs)
	accounts := sync.OnceValue(func() map[string]string { return namesFromAccounts(dirs()) })
	contexts := sync.OnceValue(func() map[string]string { return c.namesFromContexts(dirs()) })
	return func(text string) string {
		return userKey.ReplaceAllStringFunc(text, func(key string) string {
			if name := accounts()[key]; name != "" {
				return name
			}
			return cmp.Or(contexts()[key], key)
		})
	}
}

// namesFromAccounts maps public keys to the user names in each directory's accounts.conf.
func namesFromAccounts(dirs []string) map[string]string {
	names := map[string]string{}
	for _, dir := range dirs {
		conf, _ := textfile.Read(filepath.Join(dir, "accounts.conf")) // most directories have no such file
		for _, m := range keyWithName.FindAllStringSubmatch(string(conf), -1) {
			names[m[1]] = m[2]
		}
	}
	return names
}

// namesFromContexts maps public keys to names for the current user and for every NATS context in
// dirs. A context's user gets the name in its JWT, or else the name of the context.
func (c Flags) namesFromContexts(dirs []string) map[string]string {
	names := map[string]string{}
	key, name := identity(dial.Flags(c).Secret())
	names[key] = name
	for _, dir := range dirs {
		entries, _ := os.ReadDir(dir) // the directory may not exist
		for _, e := range entries {
			if context, ok := strings.CutSuffix(e.Name(), ".json"); ok {
				key, name := identity(dial.Flags{Context: filepath.Join(dir, e.Name())}.Secret())
				names[key] = cmp.Or(name, context)
			}
		}
	}
	return names
}

// identity returns the public key of the user in a credentials or nkey file, and the user's name if
// the file includes a JWT. Either is "" if unknown.
func identity(data []byte) (key, name string) {
	if token, err := nkeys.ParseDecoratedJWT(data); err == nil {
		if claims, err := jwt.DecodeUserClaims(token); err == nil {
			return claims.Subject, cmp.Or(perms.User(token), claims.Name) // "<role>.<name>" if muster perms issued the JWT
		}
	}
	if pair, err := nkeys.ParseDecoratedNKey(data); err == nil {
		key, _ = pair.PublicKey() // "" on error
	}
	return key, ""
}
