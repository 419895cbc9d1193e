package deployment

import (
	"fmt"
	"slices"
	"strings"

	"muster/internal/custom"
	"muster/wire"
)

// Access returns the part of g that NATS permissions enforce.
func Access(g wire.FunctionGrants) custom.Grants {
	return custom.Grants{Sends: g.Sends, Events: g.Events, Sources: g.Subjects}
}

// CheckGrants returns an error if an entry is malformed.
func CheckGrants(g wire.FunctionGrants) error {
	if n := len(g.Origins) + len(g.Secrets); n > custom.MaxGrants {
		return fmt.Errorf("%d origins and secrets are too many; the limit is %d", n, custom.MaxGrants)
	}
	for _, origin := range g.Origins {
		if err := custom.CheckOrigin(origin); err != nil {
			return err
		}
	}
	for _, name := range g.Secrets {
		if !wire.ValidName(name) { // it may be a value that was typed in place of a name
			return fmt.Errorf("a secret's name must match %s", wire.NamePattern)
		}
	}
	return Access(g).Check()
}

// combine applies f to each pair of lists.
func combine(a, b wire.FunctionGrants, f func(a, b []string) []string) wire.FunctionGrants {
	return wire.FunctionGrants{
		Sends: f(a.Sends, b.Sends), Events: f(a.Events, b.Events), Subjects: f(a.Subjects, b.Subjects),
		Origins: f(a.Origins, b.Origins), Secrets: f(a.Secrets, b.Secrets),
	}
}

// Union returns the entries of a and b, sorted and without repeats.
func Union(a, b wire.FunctionGrants) wire.FunctionGrants {
	return combine(a, b, func(a, b []string) []string { return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b)))) })
}

// Flags returns the flags of `muster function grant` that give g, quoted for a shell.
func Flags(g wire.FunctionGrants) string {
	flags := Access(g).Flags()
	if origins := strings.Join(g.Origins, ","); strings.Contains(origins, "[") {
		flags += " --origins '" + origins + "'"
	} else if origins != "" {
		flags += " --origins " + origins
	}
	if len(g.Secrets) > 0 {
		flags += " --secrets " + strings.Join(g.Secrets, ",")
	}
	return strings.TrimSpace(flags)
}

// Lack says what a version needs beyond its grants, and how to grant that. It returns "" if there is nothing.
func Lack(function string, needs, granted wire.FunctionGrants) string {
	missing := combine(needs, granted, func(needed, granted []string) []string {
		return slices.DeleteFunc(slices.Clone(needed), func(entry string) bool { return slices.Contains(granted, entry) })
	})
	if Flags(missing) == "" {
		return ""
	}
	// A function's patterns may not overlap, so a new one replaces those that it overlaps.
	granted.Subjects = slices.DeleteFunc(slices.Clone(granted.Subjects), func(old string) bool {
		return slices.ContainsFunc(missing.Subjects, func(pattern string) bool { return custom.Overlap(old, pattern) })
	})
	return fmt.Sprintf("it lacks the grant %s; an admin can approve that with: muster function grant %s %s", Flags(missing), function, Flags(Union(needs, granted)))
}
