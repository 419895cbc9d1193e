package ingress

import (
	"crypto/sha256"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/server/enrol"
	"muster/internal/server/role"
	"muster/wire"
)

// This file turns bearer tokens into sessions.

// Users is the node of `muster server`.
type Users interface {
	// RoleOf returns the role of a public key's user, or "" if the key is unknown or revoked. remote
	// is the sender's address, for the audit. The error means that the node cannot tell.
	RoleOf(key, remote string) (string, error)
	// DialAs connects as the user of key.
	DialAs(key enrol.Key, options ...nats.Option) (*nats.Conn, error)
}

// maxSessions exceeds the requests in progress, so a full cache has a session that is not in use.
const maxSessions = maxConnections + 1

// sessions holds the connections of the tokens that were used most recently.
type sessions struct {
	users   Users
	dialing chan struct{} // has an element during a dial, so that a token's first requests share one

	mu      sync.Mutex
	byToken map[tokenHash]*session
}

type tokenHash = [sha256.Size]byte

func newSessions(users Users) *sessions {
	return &sessions{users: users, dialing: make(chan struct{}, 1), byToken: map[tokenHash]*session{}}
}

// acquire returns the session of a token. Call release when the request is done.
func (c *sessions) acquire(token, remote string) (*session, error) {
	if token == "" {
		return nil, refuse(unauthenticated, "send the header Authorization: Bearer TOKEN, or a webhook's signature; an admin gets a token from: muster user add caller:FUNCTION --bearer")
	}
	hash := sha256.Sum256([]byte(token))
	if s := c.cached(hash); s != nil {
		// A revocation closes the connection, but the client learns that later.
		if _, err := c.roleOf(s.key, remote); err != nil {
			c.release(s)
			return nil, err
		}
		return s, nil
	}
	key, err := enrol.ParseBearer(token)
	if err != nil {
		return nil, refuse(unauthenticated, "%v", err)
	}
	name, err := c.roleOf(key.Public, remote)
	if err != nil {
		return nil, err
	}
	r, err := role.Parse(name)
	if err != nil || r.Kind != role.Caller {
		return nil, refuse(forbidden, "only a user with the role caller may use the ingress")
	}
	return c.dial(hash, key, r)
}

func (c *sessions) roleOf(key, remote string) (string, error) {
	name, err := c.users.RoleOf(key, remote)
	if err == nil && name == "" {
		err = refuse(unauthenticated, "the token is unknown or revoked; ask an admin for a new one")
	}
	return name, err
}

// cached acquires a token's session. It returns nil if there is none, or if its connection is closed.
func (c *sessions) cached(hash tokenHash) *session {
	c.mu.Lock()
	s := c.byToken[hash]
	if s != nil {
		s.users++
	}
	c.mu.Unlock()
	if s != nil && s.nc.IsClosed() {
		c.release(s)
		return nil
	}
	return s
}

func (c *sessions) release(s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.users, s.released = s.users-1, time.Now()
}

// dial connects a token's user, and acquires the new session.
func (c *sessions) dial(hash tokenHash, key enrol.Key, r role.Role) (*session, error) {
	select {
	case c.dialing <- struct{}{}:
		defer func() { <-c.dialing }()
	case <-time.After(lookupTimeout):
		return nil, wire.Errorf(wire.Busy, "too many callers are connecting; retry")
	}
	if s := c.cached(hash); s != nil {
		return s, nil
	}
	s := &session{function: r.Names[0], source: "/http/" + r.User(), key: key.Public, users: 1}
	dial := func(options ...nats.Option) (*nats.Conn, error) { return c.users.DialAs(key, options...) }
	if err := s.connect(dial, nats.CustomInboxPrefix(r.Inbox()), nats.NoReconnect()); err != nil {
		return nil, wire.Errorf(wire.Unavailable, "%v; retry", err).With("reason", wire.NotConnected)
	}
	if evicted := c.add(hash, s); evicted != nil {
		evicted.nc.Close()
	}
	return s, nil
}

// add caches s. If the cache is full, it removes and returns the session that has been unused for longest.
func (c *sessions) add(hash tokenHash, s *session) (evicted *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byToken[hash] = s; len(c.byToken) <= maxSessions {
		return nil
	}
	var oldest tokenHash
	for h, other := range c.byToken {
		if other.users == 0 && (evicted == nil || other.released.Before(evicted.released)) {
			oldest, evicted = h, other
		}
	}
	delete(c.byToken, oldest)
	return evicted
}

func (c *sessions) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.byToken {
		s.nc.Close()
	}
}
