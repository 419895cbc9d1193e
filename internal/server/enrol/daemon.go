package enrol

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/ctxtime"
	"muster/internal/exit"
	"muster/internal/server/role"
	"muster/internal/server/users"
	"muster/internal/textfile"
	"muster/runtime/disk"
	"muster/wire"
)

// This file enrols hives and sleds, which keep their identity in their store.

// TokenVariable is the environment variable that holds a token.
const TokenVariable = "MUSTER_TOKEN"

// Flags give a token to `muster hive` and `muster sled`.
type Flags struct {
	Token     string `xor:"token" confidential:"give the token as one word, or use --token-file" placeholder:"TOKEN" help:"Token from muster user add, with which to enrol. The user is saved in --store, so later starts need no token. Defaults to $$MUSTER_TOKEN."`
	TokenFile string `xor:"token" placeholder:"FILE" help:"File that holds the token. It may be deleted or overwritten once the user is saved."`
}

// Daemon describes the process that needs an identity.
type Daemon struct {
	Store string
	// Role holds the daemon's kind, and the names that its flags give: "" for those that they omit.
	Role role.Role
	// OwnCredentials means that a flag names a context or credentials, which override the store's.
	OwnCredentials bool
	// WorksOffline means that the daemon has work to do even while the cluster is unreachable.
	WorksOffline bool
	Log          *slog.Logger
}

// reenrolTimeout limits how long a daemon that has a user and works offline tries a new token.
const reenrolTimeout = 3 * time.Second

// Identity returns the daemon's identity, and enrols it first if there is a new token. It returns
// nil if the daemon connects in another way. If f is nil, it never enrols.
func (f *Flags) Identity(ctx context.Context, d Daemon) (*Identity, error) {
	var saved *Identity
	var err error
	file := filepath.Join(d.Store, "user.json")
	if d.Store != "" && !d.OwnCredentials {
		if saved, err = Load(file); err != nil {
			return nil, exit.With(exit.Usage, err)
		}
	}
	token, err := f.read()
	if saved != nil && d.matches(saved.Role) {
		token, err = f.ignoreUnusable(d, saved, token, err), nil
	}
	switch {
	case err != nil:
	case token != nil && d.Store == "":
		err = errors.New("a token needs --store DIR, where the user's key is saved")
	case token != nil && d.OwnCredentials:
		err = errors.New("a token cannot be combined with --context or --creds")
	case token != nil && (saved == nil || saved.TokenID != token.ID()):
		return d.enrol(ctx, file, *token, saved)
	case saved != nil && !d.matches(saved.Role):
		err = fmt.Errorf("store %s is enrolled as %s, which does not match this command; correct the flags, or choose another store", d.Store, saved.Role)
	}
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	if saved != nil {
		err = saved.Save()
	}
	return saved, err
}

// read returns the token, or nil if there is none. It removes the token from the environment, so
// that no agent or hook inherits it.
func (f *Flags) read() (*users.Token, error) {
	if f == nil {
		return nil, nil //nolint:nilnil // no token
	}
	source, text := "--token", f.Token
	if text == "" {
		source, text = TokenVariable, os.Getenv(TokenVariable)
	}
	if err := os.Unsetenv(TokenVariable); err != nil {
		return nil, err
	}
	text = strings.Clone(text) // the original may be the memory that scrubToken overwrites
	scrubToken(text)
	if f.TokenFile != "" {
		data, err := textfile.Read(f.TokenFile)
		if err != nil {
			return nil, fmt.Errorf("--token-file: %w", err)
		} else if len(data) == 0 {
			return nil, errEmptyFile
		}
		source, text = "--token-file", string(data)
	} else if text == "" {
		return nil, nil //nolint:nilnil // no token
	}
	token, err := users.ParseToken(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", source, err)
	}
	return &token, nil
}

var errEmptyFile = errors.New("--token-file: the file is empty")

// ignoreUnusable returns the token that read returned with err, or nil if the daemon cannot use it. An
// enrolled daemon needs no token, so it must start regardless of the state of the file or variable. Only
// another machine's token in --token is passed on to be refused, because --store is then likely wrong.
func (f *Flags) ignoreUnusable(d Daemon, saved *Identity, token *users.Token, err error) *users.Token {
	if token != nil && f.Token == "" {
		_, err = d.roleFor(*token, saved)
	}
	if err == nil {
		return token
	}
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errEmptyFile) {
		d.Log.Warn("ignoring the token; using the saved user", "user", saved.Role.String(), "cause", err)
	}
	return nil
}

// matches reports whether r has the daemon's kind and every name that its flags give.
func (d Daemon) matches(r role.Role) bool {
	for i, name := range d.Role.Names {
		if name != "" && (i >= len(r.Names) || r.Names[i] != name) {
			return false
		}
	}
	return r.Kind == d.Role.Kind
}

// enrol redeems a token, after checking that it is meant for this daemon. saved may be nil.
func (d Daemon) enrol(ctx context.Context, file string, token users.Token, saved *Identity) (*Identity, error) {
	r, err := d.roleFor(token, saved)
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	lock, err := disk.Lock(d.Store)
	if err != nil {
		return nil, fmt.Errorf("lock store %s: %w", d.Store, err)
	}
	defer lock.Close() //nolint:errcheck // nothing was written to it

	// Configuration management may give a new token to hosts that are enrolled already. A failure
	// must not keep those from starting.
	canFallBack := saved != nil && saved.Pin == token.Pin && d.matches(saved.Role)
	if canFallBack && d.WorksOffline {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, reenrolTimeout)
		defer cancel()
	}
	id, err := Enrol(ctx, file, token, r.HiveName(), func(err error) { d.Log.Warn("cannot enrol yet; retrying", "cause", err) })
	switch {
	case err == nil:
		d.Log.Info("enrolled", "user", id.Role.String())
	case canFallBack:
		d.Log.Warn("cannot enrol with the new token; using the saved user", "cause", err)
		return saved, saved.Save()
	}
	return id, err
}

// roleFor returns the role that the token would give this daemon.
func (d Daemon) roleFor(token users.Token, saved *Identity) (role.Role, error) {
	name := token.Role
	if name == users.AnyHive && d.Role.Kind == role.Hive {
		host, _ := os.Hostname()
		if host, _, _ = strings.Cut(host, "."); saved != nil {
			host = saved.Role.HiveName()
		}
		if host = cmp.Or(d.Role.Names[0], host); !wire.ValidName(host) {
			return role.Role{}, fmt.Errorf("the host name %q does not match %s; choose the hive's name with --name", host, wire.NamePattern)
		}
		name += ":" + host
	}
	r, err := role.Parse(name)
	switch {
	case err != nil || !d.matches(r):
		return r, fmt.Errorf("the token is for %q, which does not match this command", token.Role)
	case saved != nil && (saved.Role.Kind != r.Kind || !slices.Equal(machineOf(saved.Role), machineOf(r))):
		return r, fmt.Errorf("the token is for %s, but store %s is enrolled as %s; choose another store", r, d.Store, saved.Role)
	}
	return r, nil
}

// machineOf returns the names that identify a role's machine. A sled may add or drop its hive.
func machineOf(r role.Role) []string { return r.Names[:min(len(r.Names), 2)] }

// RememberNodes saves the nodes that nc discovers or was given, until ctx ends. After a restore to
// other nodes, the daemon can then start although the original ones are down. id may be nil.
func (id *Identity) RememberNodes(ctx context.Context, nc *nats.Conn, log *slog.Logger) {
	for id != nil && ctxtime.Sleep(ctx, 2*time.Second) {
		updated := *id
		for _, url := range nc.Servers() {
			if _, node, _ := strings.Cut(url, "://"); nc.IsConnected() && !slices.Contains(updated.Nodes, node) {
				updated.Nodes = append(slices.Clip(updated.Nodes), node)
			}
		}
		if len(updated.Nodes) == len(id.Nodes) {
			continue
		}
		if err := updated.Save(); err != nil {
			log.Warn("cannot save the cluster's new nodes", "cause", err)
		}
		id = &updated
	}
}
