package node

import (
	"errors"
	"slices"

	"muster/internal/server/role"
	"muster/internal/server/users"
	"muster/wire"
)

// importFunctions lets callers reach the custom functions among the given users, and maps the subjects that
// they are granted. It compares them with a.directory, so it must run before their change is applied to
// that, and not concurrently with any other change.
func (a *authenticator) importFunctions(changed []users.User) {
	a.importsMu.Lock()
	defer a.importsMu.Unlock()
	if a.srv == nil {
		return
	}
	var old, current, all []role.Role
	for _, u := range changed {
		before, _ := a.directory.User(u.Key)
		old, current = append(old, before.Grantee()), append(current, u.Grantee())
		if r, err := role.Parse(u.Role); err == nil {
			all = append(all, r)
		}
	}
	a.mapSubjects(old, append(current, a.hosted...))
	a.importRoles(all)
}

// importRoles adds the imports of functions to the node's own server, which needs no reload for that. They
// stay after a revocation, and then lead to no subscriber.
func (a *authenticator) importRoles(all []role.Role) {
	for _, r := range all {
		if !r.IsCustom() || a.imported[r.String()] {
			continue
		}
		subject := wire.FunctionSubjects(r.Names[0])
		callers, err := a.srv.LookupAccount(role.AccountOutside)
		functions, otherErr := a.srv.LookupAccount(role.AccountCustom)
		if err = errors.Join(err, otherErr); err == nil {
			err = callers.AddServiceImport(functions, subject, subject)
		}
		if err == nil {
			err = callers.SetServiceImportSharing(functions, subject, true)
		}
		if a.imported[r.String()] = err == nil; err != nil {
			a.log.Error("callers cannot reach a custom function", "user", r.String(), "cause", err)
		}
	}
}

// mapSubjects maps the subjects of the current roles, and removes the other mappings of the old ones.
func (a *authenticator) mapSubjects(oldRoles, currentRoles []role.Role) {
	for _, name := range []string{role.AccountInside, role.AccountOutside} {
		mappingsOf := func(roles []role.Role) (all []role.Mapping) {
			for _, r := range roles {
				if r.IsCustom() {
					all = append(all, role.SourceMappings(name, r.Names[0], r.Grants.Sources)...)
				}
			}
			return all
		}
		old, current := mappingsOf(oldRoles), mappingsOf(currentRoles)
		if len(old)+len(current) == 0 {
			return
		}
		account, err := a.srv.LookupAccount(name)
		if err == nil {
			for _, m := range old {
				if !slices.Contains(current, m) {
					account.RemoveMapping(m.From)
				}
			}
			for _, m := range current {
				err = errors.Join(err, account.AddMapping(m.From, m.To))
			}
		}
		if err != nil {
			a.log.Error("granted subjects cannot reach their function", "cause", err)
		}
	}
}
