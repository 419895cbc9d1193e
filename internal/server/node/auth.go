package node

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nkeys"

	"muster/internal/server/audit"
	"muster/internal/server/door"
	"muster/internal/server/role"
	"muster/internal/server/users"
	"muster/internal/steer"
	"muster/runtime"
	"muster/wire"
)

// enrolLifetime is how long a connection may stay in accountEnrol.
const enrolLifetime = 10 * time.Second

// authenticator decides, for the embedded NATS server, who may connect and with which permissions.
// It needs no quorum, because it reads the node's own copy of the directory.
type authenticator struct {
	srv    *server.Server
	log    *slog.Logger
	logged recentMessages
	// own holds the accounts of the node's in-process connections, by public key. The keys never
	// leave the process.
	own sync.Map // of login

	awaitCurrent func() bool // see [Node.awaitCurrent]

	admitting atomic.Bool // the node has started, so users may connect
	// fencedUntil is set while the node catches up after it was stale; see [Node.fenceIfStale].
	fencedUntil atomic.Pointer[time.Time]
	audit       atomic.Pointer[audit.Recorder] // nil until the node has joined its cluster

	// mu guards the fields below. A connection is recorded under the same lock as its key is looked
	// up, or a concurrent revocation could miss it.
	mu          sync.RWMutex
	directory   users.Directory
	connections map[uint64]string // public key, by NATS client id

	revoked sync.Map // the NATS user names whose latest key is revoked

	importsMu sync.Mutex
	imported  map[string]bool // the roles of the custom functions that callers can reach
	hosted    []role.Role     // see [Node.Host]
}

// login is the result of authenticating a connection.
type login struct {
	name, account string
	permissions   runtime.Permissions
	deadline      time.Time // zero for none
}

var everything = runtime.Permissions{Publish: []string{">"}, Subscribe: []string{">"}}

var requestConnections = []string{users.CallConnection, users.WatchConnection, users.StatusConnection, users.CompletionConnection}

func loginOf(r role.Role) login {
	l := login{name: r.User(), account: r.Account(), permissions: r.Permissions()}
	if l.account == role.AccountInside { // requests from other accounts are checked before they are routed
		l.permissions.Publish = door.WithEntrance(steer.WithCopies(l.permissions.Publish))
	}
	return l
}

func newAuthenticator(log *slog.Logger, awaitCurrent func() bool) *authenticator {
	return &authenticator{log: log, awaitCurrent: awaitCurrent, connections: map[uint64]string{}, imported: map[string]bool{}}
}

var errStarting = errors.New("this node is still starting")

// rejectWhileStarting fails TLS handshakes until the node admits users. Clients then try the next
// node at once, whereas a failed authentication would tell them that their key is wrong. The node's
// own connections do not use TLS.
func (a *authenticator) rejectWhileStarting(*tls.ClientHelloInfo) (*tls.Config, error) {
	if !a.admitting.Load() {
		return nil, errStarting
	}
	return nil, nil //nolint:nilnil // nil selects the default configuration
}

// Check implements [server.Authentication].
func (a *authenticator) Check(c server.ClientAuthentication) bool {
	l, problem := a.authenticate(c)
	if problem != "" {
		e := audit.Entry{Action: "nats.connect", Result: audit.Refused + ": no valid key"}
		if l.name != "" {
			e.User, e.Result = l.name, audit.Refused+": revoked"
		}
		e.Target, _, _ = net.SplitHostPort(fmt.Sprint(c.RemoteAddress()))
		a.record(context.Background(), audit.Refusal, e, "")
		if a.logged.isNew(problem, time.Now()) {
			a.log.Warn("connection rejected", "remote", c.RemoteAddress(), "cause", problem)
		}
		return false
	}
	account, err := a.srv.LookupAccount(l.account)
	if err != nil || len(l.permissions.Publish) == 0 { // NATS takes an empty list to allow everything
		a.log.Error("connection rejected", "user", l.name, "cause", "its role has no account or no permissions")
		return false
	}
	if l.account == role.AccountInside && strings.HasPrefix(l.name, role.Admin+".") {
		// Whatever an admin does to the streams bypasses the functions, so the audit has only this entry.
		a.record(context.Background(), audit.Read, audit.Entry{User: l.name, Action: "nats.connect", Target: c.GetOpts().Name, Result: audit.OK}, "")
	}
	permissions := &server.Permissions{
		Publish:   &server.SubjectPermission{Allow: l.permissions.Publish, Deny: l.permissions.Deny},
		Subscribe: &server.SubjectPermission{Allow: l.permissions.Subscribe},
	}
	if l.permissions.Answers {
		permissions.Response = &server.ResponsePermission{MaxMsgs: 1, Expires: runtime.AnswerWithin}
	}
	// NATS identifies the sender of a request by its key if it has one, and otherwise by its name.
	// Without the key, history records names, which stay readable after a revocation. The server
	// has no setter for the key. Slicing changes only the length, so a concurrent reader sees either
	// the key or "".
	c.GetOpts().Nkey = c.GetOpts().Nkey[:0]
	c.RegisterUser(&server.User{Username: l.name, Account: account, Permissions: permissions, ConnectionDeadline: l.deadline})
	return a.srv.GetClient(c.GetID()) != nil // otherwise these permissions may have replaced those of disconnect
}

// authenticate returns the connection's login, or the reason for rejecting it.
func (a *authenticator) authenticate(c server.ClientAuthentication) (l login, problem string) {
	key, connectionName := c.GetOpts().Nkey, c.GetOpts().Name
	if !verifySignature(key, c.GetNonce(), c.GetOpts().Sig) {
		return l, "it did not prove possession of a user key"
	}
	if own, isOwn := a.own.Load(key); isOwn {
		return own.(login), ""
	}
	if connectionName == users.EnrolConnection {
		p := runtime.Permissions{Publish: []string{users.Subject(users.OpEnrol, key)}, Subscribe: []string{users.EnrolInbox(key) + ".>"}}
		return login{"enrol", accountEnrol, p, time.Now().Add(enrolLifetime)}, ""
	}
	user, isKnown := a.lookUp(c.GetID(), key)
	if !isKnown {
		isCurrent := a.awaitCurrent()
		if user, isKnown = a.lookUp(c.GetID(), key); !isKnown && !isCurrent {
			// The client gets no authorization error, which would tell it that its key is wrong.
			disconnect(a.srv, c.GetID())
			return l, "this node has no contact with the others, so it cannot check the key " + key
		}
	}
	r, err := role.Parse(user.Role)
	switch {
	case !isKnown:
		return l, "unknown key " + key
	case user.Revoked != nil:
		return login{name: a.userName(key)}, "user " + user.Role + " was revoked"
	case err != nil:
		return l, "this release does not know the role " + user.Role
	case r.Kind == role.Admin && connectionName == users.AdminConnection:
		p := runtime.Permissions{Publish: []string{wire.APIUserInfo}, Subscribe: []string{r.Inbox() + ".>"}}
		for _, op := range users.AdminOps {
			p.Publish = append(p.Publish, users.Subject(op, key))
		}
		return login{name: r.User(), account: accountUsers, permissions: p}, ""
	case r.Kind == role.Admin && slices.Contains(requestConnections, connectionName):
		return login{name: r.User(), account: role.AccountOutside, permissions: everything}, ""
	}
	r.Grants = user.Access
	return loginOf(r), ""
}

// lookUp returns the user of a key, and records the connection as that user's.
func (a *authenticator) lookUp(connection uint64, key string) (users.User, bool) {
	a.lockUnfenced()
	defer a.mu.Unlock()
	user, isKnown := a.directory.User(key)
	if isKnown {
		a.connections[connection] = key
	}
	return user, isKnown
}

func verifySignature(key string, nonce []byte, signature string) bool {
	decoded, err := base64.RawURLEncoding.DecodeString(signature)
	if err != nil { // some clients use the standard alphabet
		decoded, err = base64.StdEncoding.DecodeString(signature)
	}
	if err != nil || len(nonce) == 0 || !nkeys.IsValidPublicUserKey(key) {
		return false
	}
	public, err := nkeys.FromPublicKey(key)
	return err == nil && public.Verify(nonce, decoded) == nil
}

// apply applies a change to the directory, and closes the connections of the users that it revokes.
// It also closes those of a function whose grants change, because NATS sets permissions only when a
// client connects.
func (a *authenticator) apply(c users.Change) {
	a.importFunctions(c.Users)
	var ids []uint64
	outdated := map[string]bool{}
	a.mu.Lock()
	for _, u := range c.Users {
		if before, isKnown := a.directory.User(u.Key); u.Revoked != nil || isKnown && before.Access.Flags() != u.Access.Flags() {
			outdated[u.Key] = true
		}
		if r, _ := role.Parse(u.Role); u.Revoked != nil { // a user of an unknown role cannot connect
			a.revoked.Store(r.User(), true)
		} else {
			a.revoked.Delete(r.User())
		}
	}
	a.directory.Apply(c)
	if len(outdated) > 0 {
		for id, key := range a.connections {
			if outdated[key] {
				ids = append(ids, id)
			}
		}
	}
	a.mu.Unlock()
	for _, id := range ids {
		disconnect(a.srv, id)
	}
}

// disconnect closes a connection, and stops its messages at once. NATS alone would still pass on those
// that it has received, at some later time.
func disconnect(srv *server.Server, id uint64) {
	if c := srv.GetClient(id); c != nil {
		_ = srv.DisconnectClientByID(id) // fails if the connection has just closed
		c.RegisterUser(&server.User{Permissions: &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{">"}}}})
	}
}

// read calls f with the directory, which f must not retain or modify.
func (a *authenticator) read(f func(*users.Directory)) {
	a.mu.RLock()
	defer a.mu.RUnlock()
	f(&a.directory)
}

// forgetClosed removes closed connections from a.connections. NATS has no callback for them.
func (a *authenticator) forgetClosed() {
	a.mu.RLock()
	ids := slices.Collect(maps.Keys(a.connections))
	a.mu.RUnlock()
	ids = slices.DeleteFunc(ids, func(id uint64) bool { return a.srv.GetClient(id) != nil })
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range ids {
		delete(a.connections, id)
	}
}
