// Package users holds the rules and the protocol by which `muster server` manages its NATS users.
// Start with [Directory].
//
// An admin creates a token for a role. The token's holder generates a key and enrols it, and from
// then on connects with that key, until an admin revokes it. A revoked key is never accepted again.
//
// The state is a replicated log of [Change] values. A node decides each change from the directory
// at the log's end, and appends it only if the log has not grown meanwhile. Changes from different
// nodes therefore never overwrite each other, and using up a token is atomic with adding its user.
// The rules perform no I/O, and take the time as an argument.
package users

import (
	"time"

	"muster/internal/custom"
	"muster/internal/server/role"
)

// User is one enrolled key.
type User struct {
	Role     string    `json:"role"` // in command-line form, such as "hive:h1"
	Key      string    `json:"key"`  // public nkey
	Enrolled time.Time `json:"enrolled"`
	Token    string    `json:"token,omitzero"` // ID of the token that it enrolled with
	By       string    `json:"by,omitzero"`    // the admin who created that token

	// PendingLabels are the token's labels, until the user's hive has been given them.
	PendingLabels map[string]string `json:"pending_labels,omitempty"`

	Access custom.Grants `json:"access,omitzero"` // of a custom function
	// AccessRequests holds the IDs of the latest requests that changed Access, to recognize retries.
	AccessRequests []string `json:"access_requests,omitempty"`

	Revoked *Revocation `json:"revoked,omitempty"`
}

// Revocation records why a user or token is no longer valid.
type Revocation struct {
	Time    time.Time `json:"time"`
	By      string    `json:"by"`
	Request string    `json:"request,omitzero"` // ID of the request, to recognize its retries
}

// Grant is the stored form of a token. It does not contain the token's secret.
type Grant struct {
	ID      string            `json:"id"`
	Hash    string            `json:"hash,omitzero"` // of the secret
	Role    string            `json:"role"`          // a role, or AnyHive
	Labels  map[string]string `json:"labels,omitempty"`
	Access  custom.Grants     `json:"access,omitzero"`
	Uses    int               `json:"uses"`
	Used    int               `json:"used"`
	Expires time.Time         `json:"expires"`
	By      string            `json:"by"`
	Revoked *Revocation       `json:"revoked,omitempty"`
}

// AnyHive is the role of a token with which each host enrols under a new name of its own choice.
const AnyHive = role.Hive

// Change is one entry of the log. Its users and grants replace those with the same key or ID.
type Change struct {
	Users  []User  `json:"users,omitempty"`
	Grants []Grant `json:"grants,omitempty"`

	// Restoring is the ID of a backup whose restore begins. It discards the users of an earlier,
	// interrupted restore.
	Restoring string `json:"restoring,omitzero"`
	// Initialized marks the end of a new cluster's setup, including any restore.
	Initialized bool `json:"initialized,omitzero"`
}

// Directory is the result of applying the log's changes in order. The zero value is that of an
// empty log.
type Directory struct {
	Initialized bool   // functions may run, and users may connect
	Restored    string // ID of the backup from which the cluster was, or is being, restored

	// Both lists are in order of creation, which is the same on every node.
	Users  []User
	Grants []Grant

	userByKey    map[string]int
	grantByID    map[string]int
	usersByClaim map[string][]int // see claims
}

// Apply applies the log's next change.
func (d *Directory) Apply(c Change) {
	if c.Restoring != "" {
		*d = Directory{Restored: c.Restoring}
	}
	if d.userByKey == nil {
		d.userByKey, d.grantByID, d.usersByClaim = map[string]int{}, map[string]int{}, map[string][]int{}
	}
	d.Initialized = d.Initialized || c.Initialized
	for _, u := range c.Users {
		if i, exists := d.userByKey[u.Key]; exists {
			d.Users[i] = u
			continue
		}
		for _, claim := range claims(u.Role) {
			d.usersByClaim[claim] = append(d.usersByClaim[claim], len(d.Users))
		}
		d.userByKey[u.Key], d.Users = len(d.Users), append(d.Users, u)
	}
	for _, g := range c.Grants {
		if i, exists := d.grantByID[g.ID]; exists {
			d.Grants[i] = g
		} else {
			d.grantByID[g.ID], d.Grants = len(d.Grants), append(d.Grants, g)
		}
	}
}

// User returns the user with the given key, which may be revoked.
func (d *Directory) User(key string) (User, bool) {
	i, exists := d.userByKey[key]
	if !exists {
		return User{}, false
	}
	return d.Users[i], true
}

func (d *Directory) grant(id string) (Grant, bool) {
	i, exists := d.grantByID[id]
	if !exists {
		return Grant{}, false
	}
	return d.Grants[i], true
}

// claims returns the identities that a role acts as. At most one active user holds each of them. A
// sled that also runs a hive has two.
func claims(name string) []string {
	r, err := role.Parse(name)
	if err != nil || r.Kind != role.Sled || r.HiveName() == "" {
		return []string{name}
	}
	return []string{role.Role{Kind: role.Sled, Names: r.Names[:2]}.String(), hiveRole(r.HiveName())}
}

func hiveRole(name string) string { return role.Hive + ":" + name }

// claimants returns all users, active or revoked, that share an identity with a role.
func (d *Directory) claimants(name string) (all []User) {
	seen := map[int]bool{}
	for _, claim := range claims(name) {
		for _, i := range d.usersByClaim[claim] {
			if !seen[i] {
				seen[i], all = true, append(all, d.Users[i])
			}
		}
	}
	return all
}
