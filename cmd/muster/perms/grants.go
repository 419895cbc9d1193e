package perms

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"muster/cmd/muster/cli"
	"muster/internal/custom"
	"muster/internal/server/role"
	"muster/internal/textfile"
)

// grantsFile is the file in --out that lists the custom functions, each with its grants. Later runs
// need it to write their permissions again.
const grantsFile = "functions.grants"

// loadGrants returns the custom functions of earlier runs, and those among roles. The flags replace
// the grants of the latter.
func (c Command) loadGrants(roles []role.Role) (map[string]custom.Grants, error) {
	all, file := map[string]custom.Grants{}, filepath.Join(c.Out, grantsFile)
	if c.Out != "" {
		text, err := textfile.Read(file)
		if err == nil {
			err = json.Unmarshal(text, &all)
		}
		for name, grants := range all {
			err = errors.Join(err, custom.CheckName(name), grants.Check())
		}
		if all == nil || err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, errors.Join(fmt.Errorf("%s is damaged; correct it, or delete it and name each custom function again", file), err)
		}
	}
	given, named := custom.Grants{Sends: c.Sends, Events: c.Events}, 0
	for _, r := range roles {
		if r.IsCustom() {
			all[r.Names[0]], named = given, named+1
		}
	}
	for _, r := range roles {
		if _, isKnown := all[r.Names[0]]; r.Kind == role.Caller && !isKnown {
			return nil, cli.Exit(cli.Usage, fmt.Errorf("%s needs the function's own user; add --role function:%s", r, r.Names[0]))
		}
	}
	if !given.IsZero() && named != 1 {
		return nil, cli.Exit(cli.Usage, errors.New("--sends and --events need exactly one --role of a custom function"))
	} else if err := role.CheckGrants(given); err != nil {
		return nil, cli.Exit(cli.Usage, err)
	}
	return all, nil
}

func (c Command) saveGrants(all map[string]custom.Grants) error {
	if len(all) == 0 {
		return nil
	}
	text, err := json.MarshalIndent(all, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the grants: %w", err)
	}
	return writePrivateFile(filepath.Join(c.Out, grantsFile), append(text, '\n'))
}
