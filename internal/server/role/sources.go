package role

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"muster/internal/custom"
)

// This file routes the subjects of applications to the functions that are granted them:
//
//	git.push.repo               a publisher in AccountOutside
//	_PUBLISHED.on.git.push.repo the import into AccountInside
//	_SOURCE.NAME.git.push.repo  the source stream of the function NAME
//
// Both steps are subject mappings, which a running server can remove, unlike imports. The one import
// belongs to [SingleReplyExport] and has a wildcard, so no reply can be stored as a message, and no
// acknowledgement can enter AccountInside.

// published returns the name under which an application's subject crosses the account boundary.
func published(subject string) string { return "_PUBLISHED.on." + subject }

// SourceMappings returns the mappings that an account needs for the patterns granted to a function.
func SourceMappings(account, function string, patterns []string) (all []Mapping) {
	for _, p := range patterns {
		switch account {
		case AccountOutside:
			all = append(all, newMapping(p, published(p)))
		case AccountInside: // admins publish in this account
			all = append(all, newMapping(published(p), custom.SourceSubject(function, p)), newMapping(p, custom.SourceSubject(function, p)))
		}
	}
	return all
}

// Mappings returns the subject mappings of an account, including those of granted subjects.
func (c Accounts) Mappings(account string) []Mapping {
	all := Mappings(account)
	for _, function := range slices.Sorted(maps.Keys(c.Sources)) {
		all = append(all, SourceMappings(account, function, c.Sources[function])...)
	}
	return all
}

// publisherSubjects returns what a publisher may publish to. The server checks a subject after it has
// mapped it. A subject that no function is granted stays as it is, and has no subscriber.
func publisherSubjects(patterns []string) (all []string) {
	for _, p := range patterns {
		all = append(all, p, published(p))
	}
	return all
}

// HasGrants reports whether the role's permissions depend on [Role.Grants].
func (r Role) HasGrants() bool { return r.IsCustom() || r.Kind == Publisher }

// CheckGrants returns an error unless the role can have the grants g.
func (r Role) CheckGrants(g custom.Grants) error {
	switch err := CheckGrants(g); {
	case err != nil:
		return err
	case len(g.Sends)+len(g.Events) > 0 && !r.IsCustom():
		return errors.New("--sends and --events need the role of a function")
	case len(g.Sources) > 0 && !r.HasGrants():
		return errors.New("--subjects needs the role of a function or a publisher")
	case len(g.Sources) == 0 && r.Kind == Publisher: // NATS takes an empty list to allow everything
		return errors.New("a publisher needs --subjects, such as --subjects 'git.push.*'")
	}
	return nil
}

// CheckOverlap returns an error if r and other are different functions, and a subject is granted to
// both. A message is stored for one function only.
func (r Role) CheckOverlap(other Role) error {
	if !r.IsCustom() || !other.IsCustom() || r.User() == other.User() {
		return nil
	}
	for _, a := range r.Grants.Sources {
		for _, b := range other.Grants.Sources {
			if custom.Overlap(a, b) {
				return fmt.Errorf("the subject %s of %s overlaps %s, which is granted to %s; only one function can take a subject, "+
					"so withdraw that grant, or let one function react to the other's events", a, r, b, other)
			}
		}
	}
	return nil
}
