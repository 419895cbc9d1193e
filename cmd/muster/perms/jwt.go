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
	"muster/cmd/muster/functions"
	"muster/runtime"
	"muster/wire"
)

// roleTag begins the tag by which a user's credentials say what kind of role they are for.
const roleTag = "muster-role:"

// scope is what the users that one signing key makes are permitted. Its holder can make such users and no others.
type scope struct {
	name    string // also of the key's file: the kind, for functions with the function's name
	account string // whose users they are
	runtime.Permissions
}

// scope is that of a role. The names of hives, sleds and callers are left to the server, which puts each user's name in.
func (r role) scope() scope {
	if r.kind == roleFunction {
		return scope{r.user(), r.account(), r.permissions()}
	}
	if r.kind == roleBackend && len(r.names) == 2 { // service and backend are one name with a dot in it
		s := role{roleBackend, []string{"$1", "$2"}}.opened()
		s.name += ".one"
		return s
	}
	open := role{kind: r.kind, names: []string{"$1"}}
	if r.kind == roleSled {
		open.names = []string{"$1", "$2"} // part and serial number are one name with a dot in it
	}
	return open.opened()
}

// opened is the scope of a role whose names are $1 and so on.
func (r role) opened() scope {
	p := r.permissions()
	for _, list := range [][]string{p.Publish, p.Subscribe} {
		for i, s := range list {
			if strings.Contains(s, "$1") {
				s, _, _ = strings.Cut(s, " ") // a template takes no queue group
			}
			list[i] = strings.ReplaceAll(s, strings.Join(r.names, "."), "{{name()}}")
		}
	}
	return scope{r.kind, r.account(), p}
}

// scopes are all there are, by name.
func scopes() map[string]scope {
	one := role{roleBackend, []string{"*", "*"}}.scope()
	all := map[string]scope{one.name: one}
	for _, fn := range append(functions.Names(), allFunctions) {
		s := role{roleFunction, []string{fn}}.scope()
		all[s.name] = s
	}
	for _, kind := range roleKinds {
		if kind != roleFunction {
			all[kind] = role{kind: kind}.scope()
		}
	}
	return all
}

// template is the scope as the account says it.
func (s scope) template(key string) *jwt.UserScope {
	t := jwt.NewUserScope()
	t.Key, t.Role = key, s.name
	t.Template.Pub.Allow, t.Template.Sub.Allow = s.Publish, s.Subscribe
	if s.Answers {
		t.Template.Resp = &jwt.ResponsePermission{MaxMsgs: 1, Expires: runtime.AnswerWithin}
	}
	return t
}

// authority is the folder of the keys that make users. One that holds signing keys and knows whose they are, but has no
// operator, makes users and nothing else.
type authority struct {
	operator, system nkeys.KeyPair     // nil without an operator
	token            string            // the operator's: a server that runs takes no other when it is told to reload
	public           map[string]string // public keys of the accounts and of what signs, by name of the account or scope
	accounts         map[string]nkeys.KeyPair
	signing          map[string]nkeys.KeyPair // by scope; not those that are elsewhere
}

// accountFiles are the names of the accounts' key files. One with the ending publicSuffix holds the public key, for those
// who have no more than a signing key, and for us when the key itself was taken to where it is needed.
var accountFiles = map[string]string{accountInside: "account", accountOutside: "outside"}

const publicSuffix = ".pub"

// hasAuthority tells whether a folder has an operator, or knows whose users it makes.
func hasAuthority(dir string) bool {
	public, _ := filepath.Glob(filepath.Join(dir, "*"+publicSuffix))
	return len(public) > 0 || there(filepath.Join(dir, "operator"+seedSuffix))
}

// openAuthority reads the keys, and makes those that are not there.
func openAuthority(dir string) (a authority, err error) {
	if hasAuthority(dir) && !there(filepath.Join(dir, "operator"+seedSuffix)) {
		return signers(dir)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return a, fmt.Errorf("make the folder of the signing keys: %w", err)
	}
	key := func(name string, create func() (nkeys.KeyPair, error)) nkeys.KeyPair {
		k, kErr := keepKey(filepath.Join(dir, name+seedSuffix), create)
		err = errors.Join(err, kErr)
		return k
	}
	a.operator, a.system = key("operator", nkeys.CreateOperator), key("system", nkeys.CreateAccount)
	a.public, a.accounts, a.signing = map[string]string{}, map[string]nkeys.KeyPair{}, map[string]nkeys.KeyPair{}
	both := func(pairs map[string]nkeys.KeyPair, name, file string) {
		pair, public, kErr := keepBoth(filepath.Join(dir, file))
		err = errors.Join(err, kErr)
		if a.public[name] = public; pair != nil {
			pairs[name] = pair
		}
	}
	for account, file := range accountFiles {
		both(a.accounts, account, file)
	}
	for name := range scopes() {
		both(a.signing, name, "signs."+name)
	}
	if err != nil {
		return a, err
	}
	a.token, err = a.keepOperator(filepath.Join(dir, "operator.jwt"))
	return a, err
}

// keepBoth reads an account's key and writes its public half beside it, or makes both. Where only that half is left the key is
// elsewhere, and stays the one that it was: users hang on it.
func keepBoth(file string) (pair nkeys.KeyPair, public string, err error) {
	if half, err := os.ReadFile(file + publicSuffix); err == nil && !there(file+seedSuffix) {
		return nil, string(bytes.TrimSpace(half)), nil
	}
	if pair, err = keepKey(file+seedSuffix, nkeys.CreateAccount); err != nil {
		return nil, "", err
	}
	if public, err = pair.PublicKey(); err != nil {
		return nil, "", fmt.Errorf("read key %s: %w", file, err)
	}
	return pair, public, keepFile(file+publicSuffix, []byte(public+"\n"))
}

// keepOperator reads the operator's token from a file, or signs it.
func (a authority) keepOperator(file string) (string, error) {
	if token, err := os.ReadFile(file); err == nil {
		return string(bytes.TrimSpace(token)), nil
	}
	public, err := a.operator.PublicKey()
	if err != nil {
		return "", fmt.Errorf("read the operator's key: %w", err)
	}
	c := jwt.NewOperatorClaims(public)
	c.Name = "muster"
	if c.SystemAccount, err = a.system.PublicKey(); err != nil {
		return "", fmt.Errorf("read the system account's key: %w", err)
	}
	token, err := c.Encode(a.operator)
	if err != nil {
		return "", fmt.Errorf("sign the operator: %w", err)
	}
	return token, keepFile(file, []byte(token+"\n"))
}

// signers is an authority of the signing keys that are there, for the accounts whose public keys are.
func signers(dir string) (authority, error) {
	a := authority{public: map[string]string{}, signing: map[string]nkeys.KeyPair{}}
	for account, file := range accountFiles {
		if public, err := os.ReadFile(filepath.Join(dir, file+publicSuffix)); err == nil {
			a.public[account] = string(bytes.TrimSpace(public))
		}
	}
	for name, s := range scopes() {
		file := filepath.Join(dir, "signs."+name+seedSuffix)
		if !there(file) || a.public[s.account] == "" {
			continue
		}
		key, err := keepKey(file, nkeys.CreateAccount)
		if err != nil {
			return a, err
		}
		a.signing[name] = key
	}
	return a, nil
}

// accountClaims are an account's, with its scopes and what passes between it and the other one.
func (a authority) accountClaims(account string) (*jwt.AccountClaims, error) {
	c := jwt.NewAccountClaims(a.public[account])
	c.Name = account
	if account == accountInside {
		c.Limits.JetStreamLimits = jwt.JetStreamLimits{
			MemoryStorage: jwt.NoLimit, DiskStorage: jwt.NoLimit, Streams: jwt.NoLimit, Consumer: jwt.NoLimit,
		}
		export(c)
	} else {
		border := border()
		if err := errors.Join(a.imports(c, jwt.Service, unstreamed(border.Asked)), a.imports(c, jwt.Stream, border.Heard)); err != nil {
			return nil, err
		}
	}
	all := scopes()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if all[name].account != account {
			continue
		}
		c.SigningKeys.AddScopedSigner(all[name].template(a.public[name]))
	}
	results := jwt.CreateValidationResults()
	c.Validate(results)
	return c, errors.Join(results.Errors()...)
}

// imports adds subjects of the functions' account, with its token. As in [confImports], requests say who sent them.
func (a authority) imports(c *jwt.AccountClaims, kind jwt.ExportType, subjects []string) error {
	signer := a.accounts[accountInside]
	if signer == nil {
		return cli.Exit(cli.Usage, errors.New("the folder keys of --out has operator.nk without account.nk: put that back to make accounts, or take both away to make users alone"))
	}
	allowed := jwt.NewActivationClaims(c.Subject)
	allowed.ImportSubject, allowed.ImportType = ">", kind
	token, err := allowed.Encode(signer)
	if err != nil {
		return fmt.Errorf("sign what account %s may import: %w", c.Name, err)
	}
	for _, s := range subjects {
		c.Imports.Add(&jwt.Import{Name: s, Subject: jwt.Subject(s), Account: a.public[accountInside], Token: token, Type: kind, Share: kind == jwt.Service && wire.IsRequest(s)})
	}
	for _, s := range streamed {
		if kind == jwt.Service {
			c.Imports.Add(&jwt.Import{
				Name: s.subject, Subject: jwt.Subject(s.alias), LocalSubject: jwt.RenamingSubject(s.subject), Account: a.public[accountInside], Token: token, Type: kind,
			})
		}
	}
	return nil
}

// loadAtStart has a server load an account before it takes clients: it does so with the system's, and with those that this imports from.
// Else the first client has it loaded. When several come at once, as a fleet does after a restart, nats-server 2.15.2 lets them in while it
// still adds the imports, and some of their subscriptions never hear anything. Nothing is sent on the subject.
func loadAtStart(system, account *jwt.AccountClaims) {
	const subject = "_loaded"
	account.Exports.Add(&jwt.Export{Name: subject, Subject: subject, Type: jwt.Stream})
	system.Imports.Add(&jwt.Import{Name: subject, Subject: subject, Account: account.Subject, Type: jwt.Stream})
}

// serverConf is the part of a server's configuration that trusts the operator and knows the accounts.
func (a authority) serverConf() ([]byte, error) {
	system, err := a.system.PublicKey()
	if err != nil {
		return nil, fmt.Errorf("read the system account's key: %w", err)
	}
	systemClaims := jwt.NewAccountClaims(system)
	systemClaims.Name = "SYS"
	inside, err := a.accountClaims(accountInside)
	if err != nil {
		return nil, fmt.Errorf("make account %s: %w", accountInside, err)
	}
	outside, err := a.accountClaims(accountOutside)
	if err != nil {
		return nil, fmt.Errorf("make account %s: %w", accountOutside, err)
	}
	loadAtStart(systemClaims, outside)
	var encoded []string
	for _, c := range []jwt.Claims{inside, outside, systemClaims} {
		token, err := c.Encode(a.operator)
		if err != nil {
			return nil, fmt.Errorf("sign: %w", err)
		}
		encoded = append(encoded, token)
	}
	var b bytes.Buffer
	fmt.Fprintf(&b, madeBy+"from what the functions declare that they touch; do not edit.\n")
	fmt.Fprintf(&b, operatorLine+"%q\nsystem_account: %q\nresolver: MEMORY\nresolver_preload {\n  %s: %q\n  %s: %q\n  %s: %q\n}\n",
		a.token, system, inside.Subject, encoded[0], outside.Subject, encoded[1], system, encoded[2])
	return b.Bytes(), nil
}

// credentials makes a user for a role.
func (a authority) credentials(r role) ([]byte, error) {
	signer := a.signing[r.scope().name]
	if signer == nil {
		return nil, cli.Exit(cli.Usage, fmt.Errorf("the signing key for %s is not in the folder keys of --out", r.scope().name))
	}
	user, err := nkeys.CreateUser()
	if err != nil {
		return nil, fmt.Errorf("make user key: %w", err)
	}
	public, err := user.PublicKey()
	if err != nil {
		return nil, fmt.Errorf("make user key: %w", err)
	}
	c := jwt.NewUserClaims(public)
	c.Name = strings.Join(r.names, ".")
	c.Tags.Add(roleTag + r.kind)
	c.SetScoped(true)
	c.IssuerAccount = a.public[r.account()]
	token, err := c.Encode(signer)
	if err != nil {
		return nil, fmt.Errorf("sign user %s: %w", r.user(), err)
	}
	seed, err := user.Seed()
	if err != nil {
		return nil, fmt.Errorf("make user key: %w", err)
	}
	return jwt.FormatUserConfig(token, seed)
}

// writeJWT makes the operator, the accounts and credentials for each role. Those that are there stay.
func (c Command) writeJWT(roles []role, out io.Writer) error {
	keys := filepath.Join(c.Out, "keys")
	if c.hasUsers() && !hasAuthority(keys) {
		return cli.Exit(cli.Usage, errors.New("--out has accounts.conf without its folder keys, and new keys would lock out all users; put it back, or take another folder"))
	}
	a, err := openAuthority(keys)
	if err != nil {
		return err
	}
	if a.operator != nil {
		conf, err := a.serverConf()
		if err != nil {
			return err
		}
		if err := keepFile(filepath.Join(c.Out, "accounts.conf"), conf); err != nil {
			return err
		}
	}
	for _, r := range roles {
		creds := filepath.Join(c.Out, r.user()+".creds")
		if !there(creds) {
			data, err := a.credentials(r)
			if err != nil {
				return err
			}
			if err := keepFile(creds, data); err != nil {
				return err
			}
		}
		if err := c.writeContext(r, natscontext.Settings{Creds: creds}); err != nil {
			return err
		}
	}
	fmt.Fprintf(out, "%d users in %s\n", len(roles), c.Out)
	return nil
}

// User is the name of the user whom a token was made for, as [Inbox] takes it; "" when it is for none of ours.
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
