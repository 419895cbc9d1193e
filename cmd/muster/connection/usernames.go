package connection

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"muster/cmd/muster/perms"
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
// for names in accounts.conf files first and then in NATS contexts (the nats CLI's saved connection
// settings), in the directories listed by searchDirs. The files are read once, and only when a text
// contains a key. Unknown keys are left unchanged.
func (c Flags) Named() func(text string) string {
	dirs := sync.OnceValue(c.searchDirs)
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

// searchDirs returns the nats CLI's context directory, followed by the directories of the
// credentials, nkey and context files in use. If a key has several names, the last directory wins.
func (c Flags) searchDirs() (all []string) {
	all = append(all, filepath.Join(cmp.Or(os.Getenv("XDG_CONFIG_HOME"), filepath.Join(homeDir(), ".config")), "nats", "context"))
	s, _ := c.settings() // invalid settings can be ignored here, because Dial fails on them
	for _, file := range []string{s["creds"].path(), s["nkey"].path(), c.WithEnv().Context} {
		if info, err := os.Stat(file); err == nil && !info.IsDir() {
			all = append(all, filepath.Dir(file))
		}
	}
	return slices.Compact(all)
}

// namesFromAccounts maps public keys to the user names in each directory's accounts.conf.
func namesFromAccounts(dirs []string) map[string]string {
	names := map[string]string{}
	for _, dir := range dirs {
		conf, _ := os.ReadFile(filepath.Join(dir, "accounts.conf")) // most directories have no such file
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
	if current, err := c.settings(); err == nil {
		key, name := current.identity()
		names[key] = name
	}
	for _, dir := range dirs {
		entries, _ := os.ReadDir(dir) // the directory may not exist
		for _, e := range entries {
			s := settings{}
			if context, ok := strings.CutSuffix(e.Name(), ".json"); ok && s.loadContext(setting{value: filepath.Join(dir, e.Name())}) == nil {
				key, name := s.identity()
				names[key] = cmp.Or(name, context)
			}
		}
	}
	return names
}

// identity returns the public key of the user that s authenticates as, and the user's name if the
// credentials include a JWT. Either is "" if unknown. Both are "" if the credentials are an "nsc:"
// reference, because resolving it would run the nsc program.
func (s settings) identity() (key, name string) {
	secret := cmp.Or(s["creds"], s["nkey"])
	if secret.value == "" || strings.HasPrefix(secret.value, "nsc:") {
		return "", ""
	}
	data, err := secret.read()
	if err != nil {
		return "", ""
	}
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
