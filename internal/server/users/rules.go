package users

import (
	"crypto/subtle"
	"slices"
	"strings"
	"time"

	"muster/internal/server/role"
	"muster/wire"
)

// Limits of a token.
const (
	MaxUses     = 100_000
	MaxLifetime = 366 * 24 * time.Hour
)

// Validate checks a request, and returns its role in canonical form.
func (r AddRequest) Validate() (string, error) {
	name, hasHive, user := r.Role, true, role.Role{Kind: role.Hive}
	if r.Role != AnyHive {
		parsed, err := role.Parse(r.Role)
		if err != nil {
			return "", refuse(Invalid, "%v", err)
		} else if parsed.Kind == role.Function && !parsed.IsCustom() {
			return "", refuse(Invalid, "every node runs the built-in functions, so they need no user")
		}
		name, hasHive, user = parsed.String(), parsed.HiveName() != "", parsed
	}
	if err := user.CheckGrants(r.Access); err != nil {
		return "", refuse(Invalid, "%v", err)
	}
	switch {
	case len(r.Hash) != hashLen:
		return "", refuse(Invalid, "the token's hash must have %d characters", hashLen)
	case r.Uses < 1 || r.Uses > MaxUses:
		return "", refuse(Invalid, "--uses must be 1 to %d", MaxUses)
	case r.Uses > 1 && name != AnyHive:
		return "", refuse(Invalid, "--uses needs the role hive without a name, because each user has its own token and key")
	case r.LifetimeSeconds < 1 || r.LifetimeSeconds > int64(MaxLifetime.Seconds()):
		return "", refuse(Invalid, "--expires must be 1s to %.0fh", MaxLifetime.Hours())
	case len(r.Labels) > 0 && !hasHive:
		return "", refuse(Invalid, "--labels needs the role of a hive")
	case len(r.Labels) > wire.LabelsMax:
		return "", refuse(Invalid, "--labels has %d labels, the limit is %d", len(r.Labels), wire.LabelsMax)
	}
	for key, value := range r.Labels {
		if !wire.ValidName(key) || !wire.ValidName(value) {
			return "", refuse(Invalid, "label %q=%q is invalid: its key and value must match %s", key, value, wire.NamePattern)
		}
	}
	return name, nil
}

// Add creates a token for the admin by. It revokes any unused token for the same user, which may
// have been lost.
func (d *Directory) Add(r AddRequest, by string, now time.Time) (c Change, err error) {
	name, err := r.Validate()
	if err != nil {
		return c, err
	}
	id := r.Hash[:idLen]
	if _, isRetry := d.grant(id); isRetry {
		return c, nil
	}
	if name != AnyHive {
		if err := d.checkUnclaimed(name); err != nil {
			return c, err
		} else if err := d.checkSubjects(name, r.Access); err != nil {
			return c, err
		}
		c.Grants = d.revokeGrants(&Revocation{Time: now, By: by}, func(g Grant) bool { return g.Role == name })
	}
	expires := now.Add(time.Duration(r.LifetimeSeconds) * time.Second)
	c.Grants = append(c.Grants, Grant{ID: id, Hash: r.Hash, Role: name, Labels: r.Labels, Access: r.Access, Uses: r.Uses, Expires: expires, By: by})
	return c, nil
}

func (d *Directory) checkUnclaimed(name string) error {
	for _, u := range d.claimants(name) {
		if u.Revoked == nil {
			return refuse(Exists, "user %s is already enrolled; to replace its key, first run: muster user revoke %[1]s", u.Role)
		}
	}
	return nil
}

// revokeGrants returns the unused tokens that match, marked as revoked.
func (d *Directory) revokeGrants(revocation *Revocation, match func(Grant) bool) (revoked []Grant) {
	for _, g := range d.Grants {
		if g.Revoked == nil && g.Used < g.Uses && match(g) {
			g.Revoked = revocation
			revoked = append(revoked, g)
		}
	}
	return revoked
}

// Usable returns nil if the token can still enrol a user, and otherwise the reason.
func (g Grant) Usable(now time.Time) error {
	const advice = "; ask an admin for a new one"
	switch {
	case g.Revoked != nil:
		return refuse(TokenRevoked, "the token was revoked or replaced at %s"+advice, timestamp(g.Revoked.Time))
	case g.Used >= g.Uses:
		return refuse(TokenUsed, "the token is used up (%d of %d uses)"+advice, g.Used, g.Uses)
	case !now.Before(g.Expires):
		return refuse(TokenExpired, "the token expired at %s"+advice, timestamp(g.Expires))
	}
	return nil
}

func timestamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// Enrol adds key as the user that the request's token is for. A retry with the same key returns the
// user and no change. hasRecords says that the fleet already knows a hive named r.Name.
func (d *Directory) Enrol(r EnrolRequest, key string, hasRecords bool, now time.Time) (u User, c Change, err error) {
	hash := hashOf(r.Secret)
	existing, isKnown := d.User(key)
	if isKnown && existing.Revoked == nil && existing.Token == hash[:idLen] {
		return existing, c, nil
	}
	g, _ := d.grant(hash[:idLen])
	if subtle.ConstantTimeCompare([]byte(g.Hash), []byte(hash)) != 1 {
		return u, c, refuse(TokenUnknown, "this cluster does not know the token; a restore voids all tokens, so ask an admin for a new one")
	}
	if err := g.Usable(now); err != nil {
		return u, c, err
	}
	name := g.Role
	if name == AnyHive {
		if name = hiveRole(r.Name); !wire.ValidName(r.Name) {
			return u, c, refuse(Invalid, "the hive's name must match %s; choose one with --name", wire.NamePattern)
		}
	}
	switch {
	case isKnown && existing.Revoked == nil && existing.Role == name:
		return existing, c, nil
	case isKnown:
		return u, c, refuse(KeyUsed, "the key has been used before")
	// A host that chooses its own name must not take over what belongs, or is meant for, another.
	case g.Role == AnyHive && (hasRecords || len(d.claimants(name)) > 0 || d.hasGrantFor(name, now)):
		return u, c, refuse(Exists, "the name %s is or was in use; choose another with --name, or get a token from: muster user add %s", r.Name, name)
	}
	if err := d.checkUnclaimed(name); err != nil {
		return u, c, err
	} else if err := d.checkSubjects(name, g.Access); err != nil { // granted since the token was created
		return u, c, err
	}
	g.Used++
	u = User{Role: name, Key: key, Enrolled: now, Token: g.ID, By: g.By, PendingLabels: g.Labels, Access: g.Access}
	return u, Change{Users: []User{u}, Grants: []Grant{g}}, nil
}

// hasGrantFor reports whether a usable token is meant for the given identity.
func (d *Directory) hasGrantFor(claim string, now time.Time) bool {
	return slices.ContainsFunc(d.Grants, func(g Grant) bool {
		return g.Used < g.Uses && now.Before(g.Expires) && g.Revoked == nil && slices.Contains(claims(g.Role), claim)
	})
}

// Labelled records that the hive of the user with the given key has its token's labels.
func (d *Directory) Labelled(key string) Change {
	u, _ := d.User(key)
	if u.PendingLabels == nil {
		return Change{}
	}
	u.PendingLabels = nil
	return Change{Users: []User{u}}
}

// TokenPrefix begins the name by which a token is revoked: token:ID.
const TokenPrefix = "token:"

// Revoke revokes a token, or a user together with the unused tokens for it and by it. by is the
// requesting admin. It is idempotent, and a retry does not revoke a user that has enrolled since
// the first attempt.
func (d *Directory) Revoke(r RevokeRequest, by string, now time.Time) (c Change, err error) {
	revocation := &Revocation{Time: now, By: by, Request: r.ID}
	if id, isToken := strings.CutPrefix(r.Name, TokenPrefix); isToken {
		g, exists := d.grant(id)
		if !exists {
			return c, refuse(NotFound, "there is no token with this ID; see muster user list")
		}
		if g.Revoked == nil {
			g.Revoked = revocation
			c.Grants = []Grant{g}
		}
		return c, nil
	}
	parsed, err := role.Parse(r.Name)
	if err != nil {
		return c, refuse(Invalid, "%v", err)
	}
	name := parsed.String()
	if name == by {
		return c, refuse(Invalid, "%s cannot revoke itself; use another admin", name)
	}
	isRetry := func(earlier *Revocation) bool { return earlier != nil && r.ID != "" && earlier.Request == r.ID }
	exists := false
	for _, g := range d.Grants {
		if exists = exists || g.Role == name; isRetry(g.Revoked) {
			return Change{}, nil
		}
	}
	for _, u := range d.claimants(name) {
		switch exists = true; {
		case isRetry(u.Revoked):
			return Change{}, nil
		case u.Revoked != nil:
		case u.Role != name:
			return Change{}, refuse(NotFound, "%s is part of the user %s; revoke that user", name, u.Role)
		default:
			u.Revoked = revocation
			c.Users = append(c.Users, u)
		}
	}
	if !exists {
		return c, refuse(NotFound, "there is no user %s; see muster user list", name)
	}
	c.Grants = d.revokeGrants(revocation, func(g Grant) bool { return g.Role == name || g.By == name })
	return c, nil
}

// Replace enrols key without a token, and revokes the previous user of that role. A node uses it
// for its own admin.
func (d *Directory) Replace(name, key string, now time.Time) (c Change) {
	if _, isKnown := d.User(key); isKnown {
		return c
	}
	for _, u := range d.claimants(name) {
		if u.Revoked == nil {
			u.Revoked = &Revocation{Time: now, By: name}
			c.Users = append(c.Users, u)
		}
	}
	c.Users = append(c.Users, User{Role: name, Key: key, Enrolled: now})
	return c
}

// pageSize keeps a [Page] below the maximum payload, even if every token has the most labels or grants.
const pageSize = 100

// Page returns the users and tokens from offset on, without the tokens' hashes.
func (d *Directory) Page(offset int) (p Page) {
	offset = min(max(offset, 0), max(len(d.Users), len(d.Grants)))
	end := offset + pageSize
	for _, u := range d.Users[min(offset, len(d.Users)):min(end, len(d.Users))] {
		u.PendingLabels = nil
		p.Users = append(p.Users, u)
	}
	for _, g := range d.Grants[min(offset, len(d.Grants)):min(end, len(d.Grants))] {
		g.Hash = ""
		p.Grants = append(p.Grants, g)
	}
	if end < max(len(d.Users), len(d.Grants)) {
		p.Next = end
	}
	return p
}
