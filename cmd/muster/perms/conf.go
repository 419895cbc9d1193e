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
	"muster/internal/server/role"
	"muster/runtime"
)

// This file implements the "conf" format of muster perms: an accounts.conf, to be included in the
// NATS server's configuration, that lists every user with its permissions. Package role defines the
// accounts.

// confUser is a user in accounts.conf.
type confUser struct {
	role.Role        // kind and name, such as hive:h1; determines the user name, account and permissions
	nkey      string // public key; "" if the user authenticates with a password
}

// Markers in accounts.conf. Later runs parse them, so they must match what older releases wrote.
const (
	generatedMarker = "# Made by muster perms " // begins every generated file
	confMarker      = "accounts {"              // begins a line in the conf format
	jwtMarker       = "operator: "              // begins a line in the other format, jwt, for servers in operator mode
)

// header is the first line of accounts.conf in both formats.
const header = generatedMarker + "from the definitions of Muster's functions; do not edit.\n"

// accountsConf returns the contents of accounts.conf. No escaping is needed: user input reaches the
// file only as validated names and subjects, which contain no quotes, braces or dollar signs.
func accountsConf(users []confUser, grants grantees) []byte {
	listed := grantees{} // a user that was removed from the file loses its imports and subjects
	for i, u := range users {
		if u.HasGrants() {
			users[i].Grants = grants[u.User()].Grants
			listed[u.User()] = users[i].Role
		}
	}
	var b bytes.Buffer
	b.WriteString(header + confMarker + "\n")
	listed.accounts().Write(&b, func(account string) { writeUsers(&b, account, users) })
	b.WriteString("}\n")
	return b.Bytes()
}

// writeUsers writes the users that belong to account. The comment after each key holds the user
// name, which parseUsers reads back.
func writeUsers(b *bytes.Buffer, account string, users []confUser) {
	fmt.Fprintf(b, "    users: [\n")
	for _, u := range users {
		if u.Account() != account {
			continue
		}
		p := u.Permissions()
		fmt.Fprintf(b, "      {\n")
		if u.nkey != "" {
			fmt.Fprintf(b, "        nkey: %q # %s\n", u.nkey, u.User())
		} else {
			fmt.Fprintf(b, "        user: %q, password: $%s\n", u.User(), passwordVariable(u.Role))
		}
		fmt.Fprintf(b, "        permissions {\n")
		writeAllowList(b, "publish", p.Publish, p.Deny)
		writeAllowList(b, "subscribe", p.Subscribe, nil)
		if p.Answers { // may reply to the requests that it receives
			fmt.Fprintf(b, "          allow_responses { max: 1, expires: %q }\n", runtime.AnswerWithin)
		}
		fmt.Fprintf(b, "        }\n      }\n")
	}
	fmt.Fprintf(b, "    ]\n")
}

func writeAllowList(b *bytes.Buffer, name string, allow, deny []string) {
	writeSubjects := func(subjects []string) {
		for _, s := range subjects {
			fmt.Fprintf(b, "            %q\n", s)
		}
	}
	fmt.Fprintf(b, "          %s { allow: [\n", name)
	if writeSubjects(allow); len(deny) > 0 {
		fmt.Fprintf(b, "          ], deny: [\n")
		writeSubjects(deny)
	}
	fmt.Fprintf(b, "          ] }\n")
}

// passwordVariable returns the environment variable from which the server reads the user's password
// or bcrypt hash.
func passwordVariable(r role.Role) string {
	return "MUSTER_PASSWORD_" + strings.NewReplacer(".", "_", "-", "_").Replace(r.User())
}

// userLine matches every line of accounts.conf that declares a user. keyLine matches only the
// declarations that writeUsers generates for users with keys.
var (
	userLine = regexp.MustCompile(`(?m)^[\s{]*((?:nkey|user):.*)$`)
	keyLine  = regexp.MustCompile(`^nkey: "(U[A-Z2-7]{55})" # (\S+)$`)
)

// parseUsers returns the users in an existing accounts.conf, by name. That file is the only
// complete list of users: the key files in --out are not, because they are usually moved to their
// owners' machines. parseUsers fails on a user that muster perms could not write back, such as one
// added by hand.
func parseUsers(conf string) (map[string]confUser, error) {
	users := map[string]confUser{}
	for _, line := range userLine.FindAllStringSubmatch(conf, -1) {
		if m := keyLine.FindStringSubmatch(line[1]); m != nil {
			if r, err := role.ParseUser(m[2]); err == nil {
				users[r.User()] = confUser{r, m[1]}
				continue
			}
		}
		declaration, _, _ := strings.Cut(line[1], ",") // omit any password
		return nil, cli.Exit(cli.Usage, fmt.Errorf("accounts.conf in --out has a user (%s) that is not an nkey with a known role, and would be locked out; delete that line, or use another directory", declaration))
	}
	return users, nil
}

// writeConf writes accounts.conf with the existing users, the given roles, and every role that has
// a key file in the directory --out. It creates a key for each new user, and writes a context file
// for the nats CLI for each user whose key is in --out.
func (c Command) writeConf(roles []role.Role, grants grantees, out io.Writer) error {
	conf, err := c.readAccountsConf()
	if err != nil {
		return err
	}
	users, err := parseUsers(conf)
	if err != nil {
		return err
	}
	for _, u := range users {
		if _, isKnown := grants[u.User()]; u.HasGrants() && !isKnown {
			return cli.Exit(cli.Usage, fmt.Errorf("accounts.conf has the user %s, but %s lacks its grants; restore that file, or name the role again", u.Role, grantsFiles[u.Kind]))
		}
	}
	if err := os.MkdirAll(c.Out, 0o700); err != nil {
		return fmt.Errorf("create the --out directory: %w", err)
	}
	if roles, err = c.withExistingRoles(roles, seedSuffix); err != nil {
		return err
	}
	for _, r := range roles {
		if _, isKnown := grants[r.User()]; r.Kind == role.Publisher && !isKnown { // NATS would let it publish anywhere
			return cli.Exit(cli.Usage, fmt.Errorf("--out has the key of %s, but %s lacks its subjects; name the role again, or delete the key", r, grantsFiles[r.Kind]))
		}
	}
	var keyMoved []string // existing users whose private key is no longer in --out
	for _, r := range roles {
		file := filepath.Join(c.Out, r.User()+seedSuffix)
		if _, listed := users[r.User()]; listed && !exists(file) {
			keyMoved = append(keyMoved, r.User())
			continue
		}
		key, err := loadOrCreateKey(file, nkeys.CreateUser)
		if err != nil {
			return err
		}
		users[r.User()] = confUser{r, key.public}
		if err := c.writeContext(r, natscontext.Settings{NKey: file}); err != nil {
			return err
		}
	}
	file := filepath.Join(c.Out, "accounts.conf")
	sorted := slices.SortedFunc(maps.Values(users), func(a, b confUser) int { return cmp.Compare(a.User(), b.User()) })
	if err := c.saveGrants(grants); err != nil {
		return err
	}
	if err := writePrivateFile(file, accountsConf(sorted, grants)); err != nil {
		return err
	}
	fmt.Fprintf(out, "%d users in %s\n", len(users), file)
	for _, user := range keyMoved {
		fmt.Fprintf(out, "%s already exists, but its key is not in this directory; the existing key remains valid\n", user)
	}
	return nil
}
