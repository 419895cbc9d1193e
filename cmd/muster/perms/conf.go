package perms

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/nats-io/nkeys"
	"github.com/synadia-io/orbit.go/natscontext"

	"muster/cmd/muster/cli"
	"muster/runtime"
	"muster/wire"
)

// confUser is a user of a server's configuration. Without a key it has a password.
type confUser struct {
	role
	nkey string
}

// madeBy begins all accounts, and one of the lines follows it: that of a configuration, or that of an operator.
const (
	madeBy       = "# Made by muster perms "
	accountsLine = "accounts {"
	operatorLine = "operator: "
)

// accountsConf is the part of a server's configuration that lets users in. All that is put in was checked: subjects are
// made of names, and names hold neither quotes nor braces nor dollars.
func accountsConf(users []confUser) []byte {
	var b bytes.Buffer
	border := border()
	fmt.Fprintf(&b, madeBy+"from what the functions declare that they touch; do not edit.\n")
	fmt.Fprintf(&b, accountsLine+"\n  # Functions trust each other.\n  %s {\n    jetstream: enabled\n", accountInside)
	confExports(&b)
	confUsers(&b, accountInside, users)
	fmt.Fprintf(&b, "  }\n  # Everybody else is here, where an answer that is sent astray is not stored.\n  %s {\n", accountOutside)
	fmt.Fprintf(&b, "    imports: [\n")
	confImports(&b, "service", unstreamed(border.Asked))
	for _, c := range streamed {
		fmt.Fprintf(&b, "      { service: { account: %s, subject: %q }, to: %q }\n", accountInside, c.alias, c.subject)
	}
	confImports(&b, "stream", border.Heard)
	fmt.Fprintf(&b, "    ]\n")
	confUsers(&b, accountOutside, users)
	fmt.Fprintf(&b, "  }\n}\n")
	return b.Bytes()
}

// confExports are what the functions' account lets the other one import.
func confExports(b *bytes.Buffer) {
	fmt.Fprintf(b, "    exports: [\n      { service: %q, accounts: [%s] }\n      { stream: \">\", accounts: [%[2]s] }\n", answeredOnce, accountOutside)
	for _, c := range streamed {
		fmt.Fprintf(b, "      { service: %q, accounts: [%s], response_type: stream }\n", c.alias, accountOutside)
	}
	fmt.Fprintf(b, "    ]\n    mappings {\n")
	for _, c := range streamed {
		fmt.Fprintf(b, "      %q: %q\n", c.alias, c.mapped())
	}
	fmt.Fprintf(b, "    }\n")
}

// confImports are what passes from the functions' account. With share the server says in a request who sent it. It would say so in what
// is stored, too, address and token included, so that has none.
func confImports(b *bytes.Buffer, kind string, subjects []string) {
	for _, s := range subjects {
		share := ""
		if kind == "service" && wire.IsRequest(s) {
			share = ", share: true"
		}
		fmt.Fprintf(b, "      { %s: { account: %s, subject: %q }%s }\n", kind, accountInside, s, share)
	}
}

// confUsers are the users that are in an account.
func confUsers(b *bytes.Buffer, account string, users []confUser) {
	fmt.Fprintf(b, "    users: [\n")
	for _, u := range users {
		if u.account() != account {
			continue
		}
		p := u.permissions()
		fmt.Fprintf(b, "      {\n")
		if u.nkey != "" {
			fmt.Fprintf(b, "        nkey: %q # %s\n", u.nkey, u.user())
		} else {
			fmt.Fprintf(b, "        user: %q, password: $%s\n", u.user(), passwordVariable(u.role))
		}
		fmt.Fprintf(b, "        permissions {\n")
		confList(b, "publish", p.Publish)
		confList(b, "subscribe", p.Subscribe)
		if p.Answers {
			fmt.Fprintf(b, "          allow_responses { max: 1, expires: %q }\n", runtime.AnswerWithin)
		}
		fmt.Fprintf(b, "        }\n      }\n")
	}
	fmt.Fprintf(b, "    ]\n")
}

func confList(b *bytes.Buffer, name string, subjects []string) {
	fmt.Fprintf(b, "          %s { allow: [\n", name)
	for _, s := range subjects {
		fmt.Fprintf(b, "            %q\n", s)
	}
	fmt.Fprintf(b, "          ] }\n")
}

// passwordVariable is where a server takes a user's password, or its bcrypt hash, from.
func passwordVariable(r role) string {
	return "MUSTER_PASSWORD_" + strings.NewReplacer(".", "_", "-", "_").Replace(r.user())
}

// userLine is where accounts say who a user is; one that muster perms made a key for is a keyLine.
var (
	userLine = regexp.MustCompile(`(?m)^[\s{]*((?:nkey|user):.*)$`)
	keyLine  = regexp.MustCompile(`^nkey: "(U[A-Z2-7]{55})" # (\S+)$`)
)

// usersOf are those whom accounts let in. Most of their keys are elsewhere, with their owners alone.
func usersOf(conf string) (map[string]confUser, error) {
	users := map[string]confUser{}
	for _, line := range userLine.FindAllStringSubmatch(conf, -1) {
		if m := keyLine.FindStringSubmatch(line[1]); m != nil {
			if r, err := userRole(m[2]); err == nil {
				users[r.user()] = confUser{r, m[1]}
				continue
			}
		}
		who, _, _ := strings.Cut(line[1], ",") // without a password
		return nil, cli.Exit(cli.Usage, fmt.Errorf("accounts.conf in --out lets in %s, which would be locked out: it is no key of a role that there is; take another folder, or delete that line", who))
	}
	return users, nil
}

// writeConf makes a key for each role and the accounts that let them in, beside those who are let in already.
func (c Command) writeConf(roles []role, out io.Writer) error {
	conf, err := c.accounts()
	if err != nil {
		return err
	}
	users, err := usersOf(conf)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(c.Out, 0o700); err != nil {
		return fmt.Errorf("make the folder of --out: %w", err)
	}
	keys, err := filepath.Glob(filepath.Join(c.Out, "*"+seedSuffix))
	if err != nil {
		return fmt.Errorf("look for users in --out: %w", err)
	}
	for _, file := range keys {
		r, err := userRole(strings.TrimSuffix(filepath.Base(file), seedSuffix))
		if err == nil && !slices.ContainsFunc(roles, func(o role) bool { return o.user() == r.user() }) {
			roles = append(roles, r)
		}
	}
	var elsewhere []string
	for _, r := range roles {
		file := filepath.Join(c.Out, r.user()+seedSuffix)
		if _, known := users[r.user()]; known && !there(file) {
			elsewhere = append(elsewhere, r.user())
			continue
		}
		key, err := keepKey(file, nkeys.CreateUser)
		if err != nil {
			return err
		}
		public, err := key.PublicKey()
		if err != nil {
			return fmt.Errorf("read key %s: %w", file, err)
		}
		users[r.user()] = confUser{r, public}
		if err := c.writeContext(r, natscontext.Settings{NKey: file}); err != nil {
			return err
		}
	}
	file := filepath.Join(c.Out, "accounts.conf")
	sorted := slices.SortedFunc(maps.Values(users), func(a, b confUser) int { return cmp.Compare(a.user(), b.user()) })
	if err := keepFile(file, accountsConf(sorted)); err != nil {
		return err
	}
	fmt.Fprintf(out, "%d users in %s\n", len(users), file)
	for _, user := range elsewhere {
		fmt.Fprintf(out, "%s was there already, its key is not: it stays with whoever has it\n", user)
	}
	return nil
}
