package users

import (
	"slices"

	"muster/internal/server/role"
	"muster/wire"
)

// maxAccessRequests is how many requests a user remembers. An admin's command retries for seconds.
const maxAccessRequests = 8

// Validate checks a request.
func (r AccessRequest) Validate() error {
	if parsed, err := role.Parse(r.Role); err != nil || !parsed.IsCustom() {
		return refuse(Invalid, "only a custom function has grants; name its user, such as function:ipam")
	} else if err := role.CheckGrants(r.Access); err != nil {
		return refuse(Invalid, "%v", err)
	} else if !wire.ValidName(r.ID) {
		return refuse(Invalid, "the request has no valid id")
	}
	return nil
}

// SetAccess replaces the access of an enrolled function. A retry does not undo a later request.
func (d *Directory) SetAccess(r AccessRequest) (Change, error) {
	if err := r.Validate(); err != nil {
		return Change{}, err
	}
	all := d.claimants(r.Role)
	if slices.ContainsFunc(all, func(u User) bool { return slices.Contains(u.AccessRequests, r.ID) }) {
		return Change{}, nil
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
