package perms

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"muster/cmd/muster/cli"
	"muster/internal/custom"
	"muster/internal/server/role"
	"muster/internal/textfile"
)

// grantsFiles names, for each kind of role with grants, the file in --out that lists its users and
// their grants. Later runs need them to write the permissions again.
var grantsFiles = map[string]string{role.Function: "functions.grants", role.Publisher: "publishers.grants"}

// grantees holds the custom functions and the publishers with their grants, by user name.
type grantees map[string]role.Role

// accounts returns the accounts that the grantees need.
func (g grantees) accounts() role.Accounts {
	a := role.Accounts{JetStream: "enabled", Sources: map[string][]string{}}
	for _, user := range slices.Sorted(maps.Keys(g)) {
		if r := g[user]; r.IsCustom() {
			a.Custom, a.Functions, a.Sources[r.Names[0]] = true, append(a.Functions, r.Names[0]), r.Grants.Sources
		}
	}
	return a
}

// loadGrants returns the grantees of earlier runs, and those among roles. The flags replace the grants
// of the latter.
func (c Command) loadGrants(roles []role.Role) (grantees, error) {
	all := grantees{}
	for kind, name := range grantsFiles {
		if file := filepath.Join(c.Out, name); c.Out != "" {
			if err := all.read(kind, file); err != nil && !errors.Is(err, os.ErrNotExist) {
				return nil, errors.Join(fmt.Errorf("%s is damaged; correct it, or delete it and name each of its users again", file), err)
			}
		}
	}
	if err := all.grant(roles, custom.Grants{Sends: c.Sends, Events: c.Events, Sources: c.Subjects}); err != nil {
		return nil, cli.Exit(cli.Usage, err)
	}
	return all, nil
}

// read adds the users in one of the grantsFiles.
func (g grantees) read(kind, file string) error {
	text, err := textfile.Read(file)
	if err != nil {
		return err
	}
	var byName map[string]custom.Grants
	if err := json.Unmarshal(text, &byName); err != nil {
		return err
	} else if byName == nil {
		return errors.New("it holds no JSON object")
	}
	for name, grants := range byName {
		r, err := role.Parse(kind + ":" + name)
		if err != nil {
			return err
		} else if !r.HasGrants() {
			return fmt.Errorf("%s cannot have grants", r)
		} else if err := r.CheckGrants(grants); err != nil {
			return err
		}
		r.Grants = grants
		g[r.User()] = r
	}
	return nil
}

// grant gives the grantees among roles the given grants, and checks the result.
func (g grantees) grant(roles []role.Role, given custom.Grants) error {
	named := slices.DeleteFunc(slices.Clone(roles), func(r role.Role) bool { return !r.HasGrants() })
	if !given.IsZero() && len(named) != 1 {
		return errors.New("--sends and --events need exactly one --role of a custom function, and --subjects that or one of a publisher")
	}
	for _, r := range named {
		if err := r.CheckGrants(given); err != nil {
			return err
		}
		r.Grants = given
		g[r.User()] = r
	}
	for _, r := range roles {
		function := role.Role{Kind: role.Function, Names: r.Names[:1]}
		if _, isKnown := g[function.User()]; r.Kind == role.Caller && !isKnown {
			return fmt.Errorf("%s needs the function's own user; add --role %s", r, function)
		}
	}
	users := slices.Sorted(maps.Keys(g))
	for i, user := range users {
		for _, other := range users[:i] {
			if err := g[user].CheckOverlap(g[other]); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c Command) saveGrants(all grantees) error {
	for kind, file := range grantsFiles {
		byName := map[string]custom.Grants{}
		for _, r := range all {
			if r.Kind == kind {
				byName[r.Names[0]] = r.Grants
			}
		}
		if len(byName) == 0 {
			continue
		}
		text, err := json.MarshalIndent(byName, "", "  ")
		if err != nil {
			return fmt.Errorf("encode the grants: %w", err)
		}
		if err := writePrivateFile(filepath.Join(c.Out, file), append(text, '\n')); err != nil {
			return err
		}
	}
	return nil
}
