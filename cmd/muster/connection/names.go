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

var (
	userKey  = regexp.MustCompile(`\bU[A-Z2-7]{55}\b`)
	namedKey = regexp.MustCompile(`nkey: *"?(U[A-Z2-7]{55})"?[ ,}]*# *(\S+)`)
)

// Named returns what puts users' names for their public keys in a text. Names come from an accounts.conf and from NATS contexts: those beside
// the context or the key in use, and those of the nats tool. The files are read at the first key; a key that none of them names stays.
func (c Flags) Named() func(text string) string {
	folders := sync.OnceValue(c.folders)
	accounts := sync.OnceValue(func() map[string]string { return inAccounts(folders()) })
	contexts := sync.OnceValue(func() map[string]string { return c.inContexts(folders()) })
	return func(text string) string {
		return userKey.ReplaceAllStringFunc(text, func(key string) string {
			if name := accounts()[key]; name != "" {
				return name
			}
			return cmp.Or(contexts()[key], key)
		})
	}
}

// folders are where names are looked for; of two names for a key the later one counts.
func (c Flags) folders() (all []string) {
	all = append(all, filepath.Join(cmp.Or(os.Getenv("XDG_CONFIG_HOME"), filepath.Join(homeOf(), ".config")), "nats", "context"))
	s, _ := c.settings() // whoever connects says what is wrong with them
	for _, file := range []string{s["creds"].path(), s["nkey"].path(), c.WithEnv().Context} {
		if info, err := os.Stat(file); err == nil && !info.IsDir() {
			all = append(all, filepath.Dir(file))
		}
	}
	return slices.Compact(all)
}

func inAccounts(folders []string) map[string]string {
	names := map[string]string{}
	for _, folder := range folders {
		conf, _ := os.ReadFile(filepath.Join(folder, "accounts.conf")) // most have none
		for _, m := range namedKey.FindAllStringSubmatch(string(conf), -1) {
			names[m[1]] = m[2]
		}
	}
	return names
}

func (c Flags) inContexts(folders []string) map[string]string {
	names := map[string]string{}
	if own, err := c.settings(); err == nil {
		key, name := own.identity()
		names[key] = name
	}
	for _, folder := range folders {
		entries, _ := os.ReadDir(folder) // it may not be there
		for _, e := range entries {
			s := settings{}
			if context, ok := strings.CutSuffix(e.Name(), ".json"); ok && s.load(setting{value: filepath.Join(folder, e.Name())}) == nil {
				key, name := s.identity()
				names[key] = cmp.Or(name, context)
			}
		}
	}
	return names
}

// identity is the public key of the user that settings are of, and its name where credentials have one. No program is run for that.
func (s settings) identity() (key, name string) {
	o := cmp.Or(s["creds"], s["nkey"])
	if o.value == "" || strings.HasPrefix(o.value, "nsc:") {
		return "", ""
	}
	data, err := o.read()
	if err != nil {
		return "", ""
	}
	if token, err := nkeys.ParseDecoratedJWT(data); err == nil {
		if claims, err := jwt.DecodeUserClaims(token); err == nil {
			return claims.Subject, cmp.Or(perms.User(token), claims.Name)
		}
	}
	if pair, err := nkeys.ParseDecoratedNKey(data); err == nil {
		key, _ = pair.PublicKey() // none is ""
	}
	return key, ""
}
