// Package perms makes what a NATS server needs to know whom it lets in. Start with [Command], which makes users: each has a role, and
// what the role is permitted follows from the functions that it serves or calls. [Certs] makes the certificates of servers.
//
// What was made stays good: whoever is let in is let in after another call, wherever the key is by then. The accounts that servers
// read hold no secret.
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
)

// Command is the command `muster perms`.
type Command struct {
	Role   []string `placeholder:"ROLE" sep:"none" help:"Who is to be let in, again for each: function:NAME (function:all for muster serve with all of them), operator, trigger, reader, dead, admin (operator:alice for more than one), backend:SERVICE (backend:SERVICE:NAME for one backend), listener:NAME, hive:NAME, sled:PART:SERIAL. None is those that accounts.conf in --out lets in; at first function:all, operator, trigger and reader."`
	Format string   `enum:"auto,conf,jwt" default:"auto" help:"conf: accounts for a server's configuration; jwt: an operator, accounts and credentials, so that users are added without touching a server; auto: the format that --out already has, else conf (default ${default})."`
	Out    string   `placeholder:"DIR" help:"Where to write keys and who may use them, for their owner alone. Who is let in stays, wherever the key is by now: another call adds users. Without it conf prints the accounts, which then take passwords from the server's environment."`
	URL    string   `name:"url" placeholder:"URL" help:"Servers, for the NATS contexts that are written beside the keys (default those that contexts in --out name, with their authority; at first nats://127.0.0.1:4222)."`
	TLSCA  string   `name:"tlsca" placeholder:"FILE" help:"Certificate authority of the servers, for the same contexts."`
}

// Help is printed by muster perms --help.
func (Command) Help() string {
	return `Permissions follow from what the functions themselves declare that they touch. With --out there is a NATS context for each user, to be used as in:

    muster serve --context DIR/function.all.json

To take a user out, delete the line of DIR/accounts.conf that ends in its name, and its files in DIR, and run the command again without --role.`
}

func (c Command) Run(std cli.Streams) error {
	if len(c.Role) == 0 && !c.hasUsers() {
		c.Role = []string{roleFunction + ":" + allFunctions, roleOperator, roleTrigger, roleReader}
	}
	var roles []role
	for _, s := range c.Role {
		r, err := parseRole(s)
		if err != nil {
			return cli.Exit(cli.Usage, fmt.Errorf("--role: %w", err))
		}
		if !slices.ContainsFunc(roles, func(o role) bool { return o.user() == r.user() }) {
			roles = append(roles, r)
		}
	}
	if c.Format == "auto" {
		c.Format = c.existingFormat()
	}
	if err := c.oneFormat(); err != nil {
		return err
	}
	switch {
	case c.Out != "" && c.Format == "jwt":
		return c.writeJWT(roles, std.Out)
	case c.Out != "":
		return c.writeConf(roles, std.Out)
	case c.Format == "jwt":
		return cli.Exit(cli.Usage, errors.New("--format jwt makes keys: say where with --out"))
	}
	var users []confUser
	for _, r := range roles {
		users = append(users, confUser{role: r})
	}
	_, err := std.Out.Write(accountsConf(users))
	return err
}

// hasUsers tells whether --out was filled before.
func (c Command) hasUsers() bool {
	there, _ := filepath.Glob(filepath.Join(c.Out, "accounts.conf"))
	return c.Out != "" && len(there) > 0
}

// existingFormat is the format of the files in --out, or conf if there are none.
func (c Command) existingFormat() string {
	conf, _ := c.accounts() // oneFormat reports the error
	if c.Out == "" || strings.Contains(conf, "\n"+accountsLine) {
		return "conf"
	}
	// A machine that only adds users has signing keys, but no accounts.conf.
	signers, _ := filepath.Glob(filepath.Join(c.Out, "keys", "signs.*"))
	creds, _ := filepath.Glob(filepath.Join(c.Out, "*.creds"))
	if len(signers)+len(creds) > 0 || strings.Contains(conf, "\n"+operatorLine) {
		return "jwt"
	}
	return "conf"
}

// oneFormat refuses a folder that was filled in the other way, or by somebody else: its users would lose their server.
func (c Command) oneFormat() error {
	if c.Out == "" {
		return nil
	}
	conf, err := c.accounts()
	if err != nil {
		return err
	}
	if conf != "" && !strings.HasPrefix(conf, madeBy) {
		return cli.Exit(cli.Usage, errors.New("muster perms did not make the accounts.conf in --out; take another folder"))
	}
	other, opens := "*.creds", operatorLine
	if c.Format == "jwt" {
		other, opens = "*"+seedSuffix, accountsLine
	}
	if there, _ := filepath.Glob(filepath.Join(c.Out, other)); len(there) > 0 || strings.Contains(conf, "\n"+opens) {
		return cli.Exit(cli.Usage, errors.New("--out holds users of the other --format; omit --format, or take another folder"))
	}
	return nil
}

// accounts is the text of the accounts that --out holds, "" when there are none.
func (c Command) accounts() (string, error) {
	conf, err := os.ReadFile(filepath.Join(c.Out, "accounts.conf"))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return "", fmt.Errorf("read the accounts of --out: %w", err)
	}
	return string(conf), nil
}

// writeContext writes a NATS context for a role: where the servers are, who it is, and its private inboxes.
func (c Command) writeContext(r role, s natscontext.Settings) error {
	context := filepath.Join(c.Out, r.user()+".json")
	if c.URL == "" {
		c = c.asBefore(context)
	}
	for _, file := range []*string{&s.NKey, &s.Creds, &c.TLSCA} {
		if *file == "" {
			continue
		}
		abs, err := filepath.Abs(*file)
		if err != nil {
			return fmt.Errorf("find %s: %w", *file, err)
		}
		*file = abs
	}
	s.Description, s.URL, s.CA, s.InboxPrefix = "muster "+r.user(), c.URL, c.TLSCA, r.inbox()
	b, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return fmt.Errorf("encode NATS context: %w", err)
	}
	return keepFile(context, append(b, '\n'))
}

// asBefore takes the servers from what a context said so far, or from another one beside it: who adds a user, or runs the
// command again after an upgrade, need not say them once more.
func (c Command) asBefore(context string) Command {
	beside, _ := filepath.Glob(filepath.Join(c.Out, "*.json"))
	for _, file := range append([]string{context}, beside...) {
		var before natscontext.Settings
		if b, err := os.ReadFile(file); err == nil && json.Unmarshal(b, &before) == nil && before.URL != "" {
			c.URL, c.TLSCA = before.URL, cmp.Or(c.TLSCA, before.CA)
			return c
		}
	}
	c.URL = nats.DefaultURL
	return c
}
