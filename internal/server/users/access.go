package users

import (
	"slices"

	"muster/internal/custom"
	"muster/internal/server/role"
	"muster/wire"
)

// maxAccessRequests is how many requests a user remembers. An admin's command retries for seconds.
const maxAccessRequests = 8

// Validate checks a request.
func (r AccessRequest) Validate() error {
	if parsed, err := role.Parse(r.Role); err != nil || !parsed.HasGrants() {
		return refuse(Invalid, "only a custom function or a publisher has grants; name its user, such as function:ipam")
	} else if err := parsed.CheckGrants(r.Access); err != nil {
		return refuse(Invalid, "%v", err)
	} else if !wire.ValidName(r.ID) {
		return refuse(Invalid, "the request has no valid id")
	}
	return nil
}

// SetAccess replaces the access of an enrolled function or publisher. A retry does not undo a later request.
func (d *Directory) SetAccess(r AccessRequest) (Change, error) {
	if err := r.Validate(); err != nil {
		return Change{}, err
	}
	all := d.claimants(r.Role)
	if slices.ContainsFunc(all, func(u User) bool { return slices.Contains(u.AccessRequests, r.ID) }) {
		return Change{}, nil
	}
	if err := d.checkSubjects(r.Role, r.Access); err != nil {
		return Change{}, err
	}
	for _, u := range all {
		if u.Revoked == nil {
			ids := append(slices.Clone(u.AccessRequests), r.ID)
			u.Access, u.AccessRequests = r.Access, ids[max(len(ids)-maxAccessRequests, 0):]
			return Change{Users: []User{u}}, nil
		}
	}
	return Change{}, refuse(NotFound, "no user %s has logged in; to create it, run: muster user add %[1]s %s", r.Role, r.Access.Flags())
}

// checkSubjects refuses to grant a function a subject that another function has.
func (d *Directory) checkSubjects(name string, access custom.Grants) error {
	if len(access.Sources) == 0 {
		return nil
	}
	r := User{Role: name, Access: access}.Grantee()
	for _, u := range d.Users {
		if len(u.Access.Sources) == 0 {
			continue
		} else if err := r.CheckOverlap(u.Grantee()); err != nil {
			return refuse(Exists, "%v", err)
		}
	}
	return nil
}

// Grantee returns the user's role with its grants. It is the zero value if the user is revoked, or if
// this release does not know the role.
func (u User) Grantee() role.Role {
	r, err := role.Parse(u.Role)
	if err != nil || u.Revoked != nil {
		return role.Role{}
	}
	r.Grants = u.Access
	return r
}
