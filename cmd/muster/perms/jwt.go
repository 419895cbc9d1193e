package perms

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"
	"github.com/synadia-io/orbit.go/natscontext"

	"muster/cmd/muster/cli"
	"muster/internal/server/builtin"
	"muster/internal/server/role"
	"muster/internal/textfile"
	"muster/runtime"
)

// This file implements the "jwt" format of `muster perms`, which writes NATS accounts, users and
// keys to the directory --out. Besides the system account there are those of package role.

// roleTag is the prefix of the tag in a user JWT that holds the kind of the user's role.
const roleTag = "muster-role:"

// scope is the permission template of a NATS scoped signing key. Every user that the key signs gets
// exactly these permissions, so the key's holder can create users of one kind of role only.
type scope struct {
	name    string // a role kind or a user, with ".one" for single backends and named callers; also names the key file
	account string // NATS account of the users
	runtime.Permissions
}

// scopeOf returns the scope whose key signs r's user. Each function and each publisher has its own
// scope, and the callers of a function have two. For other roles, the users of a kind share a template
// into which the server substitutes the user's name. The backend kind has two templates: for a whole
// service, and for one of its backends.
func scopeOf(r role.Role) scope {
	if r.Kind == role.Function || r.Kind == role.Publisher || r.Kind == role.Caller && len(r.Names) == 1 {
		return scope{r.User(), r.Account(), r.Permissions()}
	}
	if r.Kind == role.Caller { // its JWT is named FUNCTION.NAME, which only its inbox contains
		s := templateScope(role.Role{Kind: role.Caller, Names: []string{r.Names[0], "$1"}})
		s.name += "." + r.Names[0] + ".one"
		return s
	}
	// The user of a single backend has the name SERVICE.BACKEND in its JWT.
	if r.Kind == role.Backend && len(r.Names) == 2 {
		s := templateScope(role.Role{Kind: role.Backend, Names: []string{"$1", "$2"}})
		s.name += ".one"
		return s
	}
	placeholder := role.Role{Kind: r.Kind, Names: []string{"$1"}}
	if r.Kind == role.Sled {
		placeholder.Names = []string{"$1", "$2"} // a sled's JWT is named PART.SERIAL
	}
	return templateScope(placeholder)
}

// templateScope returns the scope for a role whose names are the placeholder $1, or $1 and $2. In
// each subject, it replaces "$1" or "$1.$2" with one {{name()}}, which the server expands to the
// name in the user's JWT.
func templateScope(r role.Role) scope {
	p := r.Permissions()
	for _, list := range [][]string{p.Publish, p.Subscribe} {
		for i, s := range list {
			if strings.Contains(s, "$1") {
				s, _, _ = strings.Cut(s, " ") // templates do not support queue groups
			}
			list[i] = strings.ReplaceAll(s, strings.Join(r.Names, "."), "{{name()}}")
		}
	}
	return scope{r.Kind, r.Account(), p}
}

// allScopes returns every scope, by name.
func allScopes(grants grantees) map[string]scope {
	singleBackend := scopeOf(role.Role{Kind: role.Backend, Names: []string{"*", "*"}})
	all := map[string]scope{singleBackend.name: singleBackend}
	roles := slices.Collect(maps.Values(grants))
	for _, fn := range append(builtin.Names(), role.AllFunctions) {
		roles = append(roles, role.Role{Kind: role.Function, Names: []string{fn}})
	}
	for _, fn := range grants.accounts().Functions {
		roles = append(roles, role.Role{Kind: role.Caller, Names: []string{fn}}, role.Role{Kind: role.Caller, Names: []string{fn, "*"}})
	}
	for _, kind := range role.Kinds {
		if kind != role.Function && kind != role.Caller && kind != role.Publisher {
			roles = append(roles, role.Role{Kind: kind})
		}
	}
	for _, r := range roles {
		s := scopeOf(r)
		all[s.name] = s
	}
	return all
}

// userScope returns s in the form that an account JWT stores, for the given public signing key.
func (s scope) userScope(key string) *jwt.UserScope {
	t := jwt.NewUserScope()
	t.Key, t.Role = key, s.name
	t.Template.Pub.Allow, t.Template.Pub.Deny, t.Template.Sub.Allow = s.Publish, s.Deny, s.Subscribe
	if s.Answers { // may reply to the requests that it receives
		t.Template.Resp = &jwt.ResponsePermission{MaxMsgs: 1, Expires: runtime.AnswerWithin}
	}
	return t
}

// authority holds the keys in the "keys" subdirectory of --out. With the NATS operator key, it can
// generate the server configuration. Without that key it can only create users, for which it needs
// a signing key and the public key of that key's account.
type authority struct {
	operator, system keyPair            // keys of the operator and system account; zero without operator.nk
	operatorJWT      string             // read from disk, not signed again: a running server rejects a reload that changes it
	accounts         map[string]keyPair // by account name
	signing          map[string]keyPair // by scope name

	grants grantees // role.AccountCustom exists only if they include a function
}

// accountFiles maps each account to the base name of its key files.
var accountFiles = map[string]string{role.AccountInside: "account", role.AccountOutside: "outside", role.AccountCustom: "custom"}

// publicSuffix is the extension of a file that holds a public key. A machine that has only a
// signing key needs the account's public key to create users. The account JWTs need the public key
// of each signing key, even if its private key was moved elsewhere.
const publicSuffix = ".pub"

// hasAuthority reports whether dir contains the operator key or any public key.
func hasAuthority(dir string) bool {
	public, _ := filepath.Glob(filepath.Join(dir, "*"+publicSuffix))
	return len(public) > 0 || exists(filepath.Join(dir, "operator"+seedSuffix))
}

// openAuthority loads the keys in dir and generates any that are missing. If dir has public keys
// but no operator key, it generates nothing, and returns an authority that can only create users.
func openAuthority(dir string, grants grantees) (a authority, err error) {
	a.grants = grants
	if hasAuthority(dir) && !exists(filepath.Join(dir, "operator"+seedSuffix)) {
		return openSigningKeys(dir, grants)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return a, fmt.Errorf("create the keys directory: %w", err)
	}
	collectErr := func(key keyPair, keyErr error) keyPair {
		err = errors.Join(err, keyErr)
		return key
	}
	a.operator = collectErr(loadOrCreateKey(filepath.Join(dir, "operator"+seedSuffix), nkeys.CreateOperator))
	a.system = collectErr(loadOrCreateKey(filepath.Join(dir, "system"+seedSuffix), nkeys.CreateAccount))
	a.accounts, a.signing = map[string]keyPair{}, map[string]keyPair{}
	for account, file := range accountFiles {
		if account != role.AccountCustom || grants.accounts().Custom {
			a.accounts[account] = collectErr(loadOrCreateAccountKey(filepath.Join(dir, file)))
		}
	}
	for name := range allScopes(grants) {
		a.signing[name] = collectErr(loadOrCreateAccountKey(filepath.Join(dir, "signs."+name)))
	}
	if err != nil {
		return a, err
	}
	a.operatorJWT, err = a.loadOrCreateOperatorJWT(filepath.Join(dir, "operator.jwt"))
	return a, err
}

// loadOrCreateAccountKey loads or generates an account or signing key, and writes its public key
// next to it; file has no extension. If only the public key exists, the private key was moved
// elsewhere, and the result has a nil KeyPair. No new key is generated then, because existing users
// depend on the old one.
func loadOrCreateAccountKey(file string) (keyPair, error) {
	if data, err := textfile.Read(file + publicSuffix); err == nil && !exists(file+seedSuffix) {
		return keyPair{public: string(bytes.TrimSpace(data))}, nil
	}
	key, err := loadOrCreateKey(file+seedSuffix, nkeys.CreateAccount)
	if err != nil {
		return key, err
	}
	return key, writePrivateFile(file+publicSuffix, []byte(key.public+"\n"))
}

// loadOrCreateOperatorJWT reads the operator's JWT from file, or signs a new one and saves it
// there.
func (a authority) loadOrCreateOperatorJWT(file string) (string, error) {
	if token, err := textfile.Read(file); err == nil {
		return string(bytes.TrimSpace(token)), nil
	}
	c := jwt.NewOperatorClaims(a.operator.public)
	c.Name, c.SystemAccount = "muster", a.system.public
	token, err := c.Encode(a.operator)
	if err != nil {
		return "", fmt.Errorf("sign the operator JWT: %w", err)
	}
	return token, writePrivateFile(file, []byte(token+"\n"))
}

// openSigningKeys returns an authority without an operator. It loads each signing key in dir whose
// account's public key is also there.
func openSigningKeys(dir string, grants grantees) (authority, error) {
	a := authority{accounts: map[string]keyPair{}, signing: map[string]keyPair{}}
	for account, file := range accountFiles {
		if public, err := textfile.Read(filepath.Join(dir, file+publicSuffix)); err == nil {
			a.accounts[account] = keyPair{public: string(bytes.TrimSpace(public))}
		}
	}
	for name, s := range allScopes(grants) {
		file := filepath.Join(dir, "signs."+name+seedSuffix)
		if !exists(file) || a.accounts[s.account].public == "" {
			continue
		}
		key, err := loadOrCreateKey(file, nkeys.CreateAccount)
		if err != nil {
			return a, err
		}
		a.signing[name] = key
	}
	return a, nil
}

// accountClaims returns the validated JWT claims of an account: its exports or imports, and its
// scoped signing keys.
func (a authority) accountClaims(account string) (*jwt.AccountClaims, error) {
	c := jwt.NewAccountClaims(a.accounts[account].public)
	c.Name = account
	if account == role.AccountInside {
		c.Limits.JetStreamLimits = jwt.JetStreamLimits{
			MemoryStorage: jwt.NoLimit, DiskStorage: jwt.NoLimit, Streams: jwt.NoLimit, Consumer: jwt.NoLimit,
		}
	}
	addExports(c, account)
	if err := a.addImports(c, account); err != nil {
		return nil, err
	}
	for _, m := range a.grants.accounts().Mappings(account) {
		c.AddMapping(jwt.Subject(m.From), jwt.WeightedMapping{Subject: jwt.Subject(m.To)})
	}
	all := allScopes(a.grants)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if all[name].account == account {
			c.SigningKeys.AddScopedSigner(all[name].userScope(a.signing[name].public))
		}
	}
	results := jwt.CreateValidationResults()
	c.Validate(results)
	return c, errors.Join(results.Errors()...)
}

// serverConf returns the contents of accounts.conf, which holds the operator JWT and the account
// JWTs. earlier is the file that it replaces, or "".
func (a authority) serverConf(earlier string) ([]byte, error) {
	systemClaims := jwt.NewAccountClaims(a.system.public)
	systemClaims.Name = "SYS"
	var accounts []*jwt.AccountClaims
	for _, name := range slices.Sorted(maps.Keys(a.accounts)) {
		c, err := a.accountClaims(name)
		if err != nil {
			return nil, fmt.Errorf("build account %s: %w", name, err)
		}
		if keepRevocations(c, earlier); name != role.AccountInside {
			loadAtStart(systemClaims, c)
		}
		accounts = append(accounts, c)
	}
	var b bytes.Buffer
	b.WriteString(header)
	fmt.Fprintf(&b, jwtMarker+"%q\nsystem_account: %q\nresolver: MEMORY\nresolver_preload {\n", a.operatorJWT, a.system.public)
	for _, c := range append(accounts, systemClaims) {
		token, err := c.Encode(a.operator)
		if err != nil {
			return nil, fmt.Errorf("sign account JWT: %w", err)
		}
		fmt.Fprintf(&b, "  %s: %q\n", c.Subject, token)
	}
	b.WriteString("}\n")
	return b.Bytes(), nil
}

// newCredentials creates a user for r, and returns the contents of its .creds file.
func (a authority) newCredentials(r role.Role) ([]byte, error) {
	signer := a.signing[scopeOf(r).name]
	if signer.KeyPair == nil {
		return nil, cli.Exit(cli.Usage, fmt.Errorf("the signing key for %s is missing from the keys directory in --out", scopeOf(r).name))
	}
	user, err := nkeys.CreateUser()
	if err != nil {
		return nil, fmt.Errorf("generate user key: %w", err)
	}
	public, err := user.PublicKey()
	if err != nil {
		return nil, fmt.Errorf("generate user key: %w", err)
	}
	c := jwt.NewUserClaims(public)
	c.Name = strings.Join(r.Names, ".")
	c.Tags.Add(roleTag + r.Kind)
	c.SetScoped(true)
	c.IssuerAccount = a.accounts[r.Account()].public
	token, err := c.Encode(signer)
	if err != nil {
		return nil, fmt.Errorf("sign user %s: %w", r.User(), err)
	}
	seed, err := user.Seed()
	if err != nil {
		return nil, fmt.Errorf("generate user key: %w", err)
	}
	return jwt.FormatUserConfig(token, seed)
}

// writeJWT implements the "jwt" format. It writes accounts.conf if the operator key is present, and
// credentials and a NATS context for each role. An empty roles stands for all users that already
// have credentials in --out. Existing keys and credentials are reused.
func (c Command) writeJWT(roles []role.Role, grants grantees, out io.Writer) error {
	keys := filepath.Join(c.Out, "keys")
	if c.hasAccountsConf() && !hasAuthority(keys) {
		return cli.Exit(cli.Usage, errors.New("--out has accounts.conf but no keys directory, and new keys would lock out all users; restore the keys directory, or use another --out"))
	}
	a, err := openAuthority(keys, grants)
	if err == nil {
		err = c.saveGrants(grants)
	}
	if err != nil {
		return err
	}
	if a.operator.KeyPair != nil {
		earlier, err := c.readAccountsConf()
		if err != nil {
			return err
		}
		conf, err := a.serverConf(earlier)
		if err != nil {
			return err
		}
		if err := writePrivateFile(filepath.Join(c.Out, "accounts.conf"), conf); err != nil {
			return err
		}
	}
	all, err := c.withExistingRoles(roles, ".creds")
	if err != nil {
		return err
	}
	if len(roles) == 0 {
		roles = all
	}
	for _, r := range roles {
		creds := filepath.Join(c.Out, r.User()+".creds")
		if !exists(creds) {
			data, err := a.newCredentials(r)
			if err != nil {
				return err
			}
			if err := writePrivateFile(creds, data); err != nil {
				return err
			}
		}
		if err := c.writeContext(r, natscontext.Settings{Creds: creds}); err != nil {
			return err
		}
	}
	fmt.Fprintf(out, "%d users in %s\n", len(all), c.Out)
	return nil
}

// User returns the NATS user name for a user JWT created by muster perms, in the form that [Inbox]
// takes. It returns "" for any other token.
func User(token string) string {
	c, err := jwt.DecodeUserClaims(token)
	if err != nil {
		return ""
	}
	for _, tag := range c.Tags {
		if kind, ok := strings.CutPrefix(tag, roleTag); ok {
			return kind + "." + c.Name
		}
	}
	return ""
}
