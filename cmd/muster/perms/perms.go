// Package perms generates the users, permissions and TLS certificates for Muster's NATS servers.
// Start with [Command], which creates users. Each user has a role, and the role's permissions are
// derived from the definitions of the functions that the user serves or calls. [Certs] creates
// server certificates.
//
// Running the command again never locks out an existing user, even if the user's private key has
// been moved to another machine. The accounts.conf file that servers read contains no secrets.
package perms

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/synadia-io/orbit.go/natscontext"

	"muster/cmd/muster/cli"
	"muster/internal/server/role"
	"muster/internal/textfile"
)

// Command implements `muster perms`. It supports two formats: "conf" lists every user in the server
// configuration, and "jwt" uses NATS operator mode, in which the servers accept any user signed by
// a trusted key.
type Command struct {
	Role     []string `placeholder:"ROLE" sep:"none" help:"Role of a user to create; repeatable. One of function:NAME (function:all to serve all built-in functions), operator, trigger, reader, dead (deprecated), admin (add a name for more users, as in operator:alice), backend:SERVICE (backend:SERVICE:NAME for a single backend), listener:NAME, caller:FUNCTION[:NAME], publisher:NAME, hive:NAME, sled:PART:SERIAL. Defaults to the existing users in --out, or on the first run to function:all, operator, trigger and reader."`
	Sends    []string `placeholder:"FUNCTION.OP" help:"Ops of other functions to which the custom function in --role may send. Naming its role again replaces its --sends, --events and --subjects."`
	Events   []string `placeholder:"KIND" help:"Events to which the custom function in --role may react: hive, rack, service, or another function's name."`
	Subjects []string `placeholder:"SUBJECT" help:"Subjects of an application, such as 'git.push.*', to which the custom function in --role may subscribe, or the publisher in --role may publish."`
	Format   string   `enum:"auto,conf,jwt" default:"auto" help:"conf lists the users in the server configuration. jwt uses NATS operator mode, so users can be added without reloading the servers. auto keeps the format of --out, or uses conf (default ${default})."`
	Out      string   `placeholder:"DIR" help:"Directory for keys, NATS contexts and accounts.conf, readable only by its owner. Later runs add users and keep existing ones, even if their keys were moved away. Without --out, the conf format prints accounts that read passwords from the server's environment."`
	URL      string   `name:"url" placeholder:"URL" help:"Server URLs for the generated NATS contexts. Defaults to the servers and CA of the existing contexts in --out, or nats://127.0.0.1:4222."`
	TLSCA    string   `name:"tlsca" placeholder:"FILE" help:"CA certificate of the servers, for the generated NATS contexts."`
}

// Help is printed by muster perms --help.
func (Command) Help() string {
	return `Permissions are derived from the subjects and buckets that the functions use. With --out, each user gets a NATS context, which you can use like this:

    muster serve --context DIR/function.all.json

To remove a user, delete the line of DIR/accounts.conf that ends in the user's name, delete the user's files in DIR, and run the command again without --role.`
}

// Run writes the users' files to --out. Without --out, it prints a configuration that uses
// passwords.
func (c Command) Run(std cli.Streams) error {
	if len(c.Role) == 0 && !c.hasAccountsConf() {
		c.Role = []string{role.Function + ":" + role.AllFunctions, role.Operator, role.Trigger, role.Reader}
	}
	var roles []role.Role
	for _, s := range c.Role {
		r, err := role.Parse(s)
		if err != nil {
			return cli.Exit(cli.Usage, fmt.Errorf("--role: %w", err))
		}
		roles = addRole(roles, r)
	}
	if c.Format == "auto" {
		c.Format = c.existingFormat()
	}
	if err := c.checkFormat(); err != nil {
		return err
	}
	grants, err := c.loadGrants(roles)
	if err != nil {
		return err
	}
	switch {
	case c.Out != "" && c.Format == "jwt":
		return c.writeJWT(roles, grants, std.Out)
	case c.Out != "":
		return c.writeConf(roles, grants, std.Out)
	case c.Format == "jwt":
		return cli.Exit(cli.Usage, errors.New("--format jwt writes keys; choose a directory with --out"))
	}
	var users []confUser
	for _, r := range roles {
		users = append(users, confUser{Role: r})
	}
	_, err = std.Out.Write(accountsConf(users, grants))
	return err
}

// addRole appends r to roles, unless its user is already there.
func addRole(roles []role.Role, r role.Role) []role.Role {
	if slices.ContainsFunc(roles, func(o role.Role) bool { return o.User() == r.User() }) {
		return roles
	}
	return append(roles, r)
}

// withExistingRoles adds to roles every user that has a key or credentials file in --out. suffix is
// the extension of those files.
func (c Command) withExistingRoles(roles []role.Role, suffix string) ([]role.Role, error) {
	files, err := filepath.Glob(filepath.Join(c.Out, "*"+suffix))
	if err != nil {
		return nil, fmt.Errorf("list keys in --out: %w", err)
	}
	for _, file := range files {
		if r, err := role.ParseUser(strings.TrimSuffix(filepath.Base(file), suffix)); err == nil {
			roles = addRole(roles, r)
		}
	}
	return roles, nil
}

// hasAccountsConf reports whether --out contains an accounts.conf from an earlier run.
func (c Command) hasAccountsConf() bool {
	matches, _ := filepath.Glob(filepath.Join(c.Out, "accounts.conf"))
	return c.Out != "" && len(matches) > 0
}

// existingFormat returns the format of the files in --out, or "conf" if there are none.
func (c Command) existingFormat() string {
	conf, _ := c.readAccountsConf() // checkFormat reads the file again and returns any error
	// accounts.conf has a marker line that identifies its format
	if c.Out == "" || strings.Contains(conf, "\n"+confMarker) {
		return "conf"
	}
	// A machine that only adds users has signing keys, but no accounts.conf.
	signers, _ := filepath.Glob(filepath.Join(c.Out, "keys", "signs.*"))
	creds, _ := filepath.Glob(filepath.Join(c.Out, "*.creds"))
	if len(signers)+len(creds) > 0 || strings.Contains(conf, "\n"+jwtMarker) {
		return "jwt"
	}
	return "conf"
}

// checkFormat rejects an --out directory that uses a format other than c.Format, or whose
// accounts.conf was not generated by this command. Overwriting that file would lock out its users.
func (c Command) checkFormat() error {
	if c.Out == "" {
		return nil
	}
	conf, err := c.readAccountsConf()
	if err != nil {
		return err
	}
	if conf != "" && !strings.HasPrefix(conf, generatedMarker) {
		return cli.Exit(cli.Usage, errors.New("the accounts.conf in --out was not generated by muster perms; use another directory"))
	}
	otherFiles, otherMarker := "*.creds", jwtMarker
	if c.Format == "jwt" {
		otherFiles, otherMarker = "*"+seedSuffix, confMarker
	}
	if matches, _ := filepath.Glob(filepath.Join(c.Out, otherFiles)); len(matches) > 0 || strings.Contains(conf, "\n"+otherMarker) {
		return cli.Exit(cli.Usage, errors.New("--out contains users in the other format; omit --format, or use another directory"))
	}
	return nil
}

// readAccountsConf returns the contents of accounts.conf in --out, or "" if the file does not
// exist.
func (c Command) readAccountsConf() (string, error) {
	conf, err := textfile.Read(filepath.Join(c.Out, "accounts.conf"))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return "", fmt.Errorf("read accounts.conf in --out: %w", err)
	}
	return string(conf), nil
}

// writeContext writes the NATS context for r's user. s names the user's key or credentials file;
// writeContext adds the servers, the CA and the user's inbox prefix.
func (c Command) writeContext(r role.Role, s natscontext.Settings) error {
	contextFile := filepath.Join(c.Out, r.User()+".json")
	if c.URL == "" {
		c = c.withExistingServers(contextFile)
	}
	for _, file := range []*string{&s.NKey, &s.Creds, &c.TLSCA} {
		if *file == "" {
			continue
		}
		abs, err := filepath.Abs(*file)
		if err != nil {
			return fmt.Errorf("resolve path %s: %w", *file, err)
		}
		*file = abs
	}
	s.Description, s.URL, s.CA, s.InboxPrefix = "muster "+r.User(), c.URL, c.TLSCA, r.Inbox()
	b, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return fmt.Errorf("encode NATS context: %w", err)
	}
	return writePrivateFile(contextFile, append(b, '\n'))
}

// withExistingServers returns c with the servers, and the CA if unset, taken from contextFile or
// else from another context in --out. Later runs therefore need not repeat --url and --tlsca. If
// there is no context, it uses the default URL.
func (c Command) withExistingServers(contextFile string) Command {
	siblings, _ := filepath.Glob(filepath.Join(c.Out, "*.json"))
	for _, file := range append([]string{contextFile}, siblings...) {
		var existing natscontext.Settings
		if b, err := textfile.Read(file); err == nil && json.Unmarshal(b, &existing) == nil && existing.URL != "" {
			c.URL, c.TLSCA = existing.URL, cmp.Or(c.TLSCA, existing.CA)
			return c
		}
	}
	c.URL = nats.DefaultURL
	return c
}

// Inbox returns the prefix of the reply inboxes that muster perms assigns to the named NATS user.
// It returns "" if the name is not that of a role.
func Inbox(user string) string {
	r, err := role.ParseUser(user)
	if err != nil {
		return ""
	}
	return r.Inbox()
}
