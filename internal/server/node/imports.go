package node

import (
	"errors"
	"slices"

	"muster/internal/server/role"
	"muster/internal/server/users"
	"muster/wire"
)

// importFunctions lets callers reach the custom functions among the given users. Each node adds the
// imports to its own server, which needs no reload for that. They stay after a revocation, and then
// lead to no subscriber. It also maps the subjects that the functions are granted.
func (a *authenticator) importFunctions(all []users.User) {
	a.importsMu.Lock()
	defer a.importsMu.Unlock()
	if a.srv != nil {
		a.mapSubjects(all)
	}
	for _, u := range all {
		r, err := role.Parse(u.Role)
		if err != nil || !r.IsCustom() || a.srv == nil || a.imported[u.Role] {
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
		if a.imported[u.Role] = err == nil; err != nil {
			a.log.Error("callers cannot reach a custom function", "user", u.Role, "cause", err)
		}
	}
}

// mapSubjects replaces the mappings of the given users' subjects. It compares them with a.directory,
// so it must run before their change is applied to that, and not concurrently with any other change.
func (a *authenticator) mapSubjects(changed []users.User) {
	for _, name := range []string{role.AccountInside, role.AccountOutside} {
		mappingsOf := func(u users.User) []role.Mapping {
			if len(u.Access.Sources) == 0 || !u.Grantee().IsCustom() {
				return nil
			}
			return role.SourceMappings(name, u.Grantee().Names[0], u.Access.Sources)
		}
		var old, current []role.Mapping
		for _, u := range changed {
			before, _ := a.directory.User(u.Key)
			old, current = append(old, mappingsOf(before)...), append(current, mappingsOf(u)...)
		}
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
