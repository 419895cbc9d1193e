package node

import (
	"errors"

	"muster/internal/server/role"
	"muster/internal/server/users"
	"muster/wire"
)

// importFunctions lets callers reach the custom functions among the given users. Each node adds the
// imports to its own server, which needs no reload for that. They stay after a revocation, and then
// lead to no subscriber.
func (a *authenticator) importFunctions(all []users.User) {
	a.importsMu.Lock()
	defer a.importsMu.Unlock()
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
