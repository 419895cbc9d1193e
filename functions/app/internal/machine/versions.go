package machine

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"muster/internal/agentconfig"
	"muster/wire"
)

// This file keeps the good versions, and decides where a rollback leads.

// keptConfigs is how many different good configs an app keeps.
const keptConfigs = 5

// promote makes the candidate the good version. Of the versions before Previous, it keeps the newest for
// each config.
func (a *App) promote() {
	older, restored := a.older(), a.Candidate.Restores
	a.Previous, a.Good, a.Candidate, a.Earlier = a.Good, &a.Candidate.Version, nil, nil
	if a.Previous == nil {
		return
	}
	kept := slices.Compact([]string{fingerprint(a.Good.Config), fingerprint(a.Previous.Config)})
	for _, v := range older {
		if f := fingerprint(v.Config); len(kept) < keptConfigs && !slices.Contains(kept, f) {
			kept, a.Earlier = append(kept, f), append(a.Earlier, v)
		} else if v.Number == restored { // its secrets may still be wanted
			a.Earlier = append(a.Earlier, v)
		}
	}
}

// older returns the kept versions that were good before Good, newest first.
func (a *App) older() []Version {
	if a.Previous == nil {
		return nil
	}
	return append([]Version{*a.Previous}, a.Earlier...)
}

// sameConfig reports whether two versions differ only in their secrets' values, or by a restart.
func sameConfig(a, b *Version) bool { return fingerprint(a.Config) == fingerprint(b.Config) }

// secretsDiffer reports whether two configs have different versions of a secret that both use.
func secretsDiffer(a, b wire.Config) bool {
	return slices.ContainsFunc(agentconfig.References(a), func(x agentconfig.Reference) bool {
		return slices.ContainsFunc(agentconfig.References(b), func(y agentconfig.Reference) bool {
			return x.Secret.Name == y.Secret.Name && x.Secret.Version != y.Secret.Version
		})
	})
}

// isRollingBack reports whether a rollback that a user has requested is under way, or has only just ended.
func (a *App) isRollingBack(c Caller) bool {
	switch v := a.Candidate; {
	case a.Paused:
		return false
	case v != nil:
		return v.Withdrawn || v.isLive() && v.Restores != 0
	}
	return !a.WithdrawnAt.IsZero() && (a.Rollout != nil || c.Now.Sub(a.WithdrawnAt).Abs() < settleTime)
}

// RollbackTarget returns the version whose config a rollback gives to the hives, or 0 if there is none.
func (a *App) RollbackTarget() int {
	if a.Candidate.isLive() {
		return a.Candidate.Restores
	}
	return a.Good.number()
}

// isRestarting reports whether the candidate is a restart that is under way, and has no unproven secrets.
// It is then as good as the good version.
func (a *App) isRestarting() bool {
	c := a.Candidate
	return c.isLive() && sameConfig(&c.Version, a.Good) && (c.Serves || agentconfig.Equal(a.withSecretsInService(c.Config), c.Config))
}

// chooseTarget returns the good version that a request for a rollback means.
func (a *App) chooseTarget(r wire.AppRollback) (*Version, error) {
	kept := append([]Version{*a.Good}, a.older()...)
	at := slices.IndexFunc(kept, func(v Version) bool { return !sameConfig(&v, a.Good) })
	switch {
	case r.To != 0:
		at = slices.IndexFunc(kept, func(v Version) bool { return v.Number == r.To })
	case a.Candidate != nil && (at < 0 || !a.isRestarting()):
		at = 0
	case at < 0 && a.Previous != nil && r.OldSecrets:
		at = 1
	case at < 0 && a.Previous != nil:
		return nil, wire.Errorf(wire.AppState, "the app has no earlier config to roll back to; to return to the secrets of version %d, add --old-secrets", a.Previous.Number)
	case at < 0:
		return nil, wire.Errorf(wire.AppState, "the app has no earlier good version to roll back to")
	}
	if at >= 0 {
		return &kept[at], nil
	}
	var numbers []string
	for _, v := range kept {
		numbers = append(numbers, strconv.Itoa(v.Number))
	}
	return nil, wire.Invalid("to", "version %d is not one of the good versions that the app keeps: %s", r.To, strings.Join(numbers, ", "))
}

// withSecretsInService returns config with the versions of secrets that the app is serving with. The
// secrets that it does not use now are left without a version, as are all after a restore.
func (a *App) withSecretsInService(config wire.Config) wire.Config {
	inService := []wire.Config{a.Good.Config}
	if a.Paused {
		inService = nil
	} else if a.Candidate != nil && a.Candidate.Serves {
		inService = append(inService, a.Candidate.Config)
	}
	versions := map[string]string{}
	for _, c := range inService {
		for _, r := range agentconfig.References(c) {
			versions[r.Secret.Name] = r.Secret.Version
		}
	}
	return agentconfig.Pin(agentconfig.Unpin(config), versions)
}

// Prepare gives the newest version to each secret of a config that has none. It fails if a secret or a
// file of the config is no longer stored.
type Prepare func(wire.Config) (wire.Config, error)

// RollBack reverts the app to a good version. While a rollback is under way, it does nothing unless
// the request names a target or secrets that differ.
func (a *App) RollBack(r wire.AppRollback, prepare Prepare, c Caller) error {
	switch {
	case a.Good == nil && r.To != 0:
		return wire.Invalid("to", "the app has no good version")
	case a.Good == nil:
		if !a.Candidate.RollBack {
			a.Candidate.RollBack, a.Candidate.Failure = true, cmp.Or(a.Candidate.Failure, "it was rolled back on request")
			a.record(c.Now, c.By, "rollback of version %d requested", a.Candidate.Number)
		}
	default:
		if a.isRollingBack(c) {
			r.To = cmp.Or(r.To, a.RollbackTarget())
			if r.To == a.RollbackTarget() && !r.OldSecrets {
				return nil
			}
		}
		target, err := a.chooseTarget(r)
		if err != nil {
			return err
		}
		config := target.Config
		if !r.OldSecrets {
			config = a.withSecretsInService(config)
		}
		if !agentconfig.Equal(config, a.Good.Config) {
			if config, err = prepare(config); err != nil {
				return err
			}
		}
		if err := a.returnTo(target, config, c); err != nil {
			return err
		}
		if a.Candidate != nil && a.Candidate.Withdrawn {
			a.WithdrawnAt = c.Now.UTC()
		}
	}
	a.Prune = false // its user has seen the list of hives only for the version that is now withdrawn
	a.resume(c)
	return nil
}

// returnTo gives the hives config, which is that of the target, possibly with other secrets.
func (a *App) returnTo(target *Version, config wire.Config, c Caller) error {
	switch v := a.Candidate; {
	case agentconfig.Equal(unstamped(config), unstamped(a.Good.Config)):
		a.withdraw(c)
	case !v.isLive() || v.Restores != target.Number || !agentconfig.Equal(unstamped(config), unstamped(v.Config)):
		if err := a.addVersion(config, c, fmt.Sprintf("created as a rollback to version %d", target.Number)); err != nil {
			return err
		}
		a.Candidate.Restores, a.Candidate.NeedsRelease = target.Number, false
	}
	return nil
}

// withdraw rolls the app back to its good version, if it has a candidate.
func (a *App) withdraw(c Caller) {
	if a.Candidate != nil && !a.Candidate.Withdrawn {
		a.Candidate.RollBack, a.Candidate.Withdrawn = true, true
		a.record(c.Now, c.By, "version %d withdrawn", a.Candidate.Number)
	}
}
