package machine

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/internal/agentconfig"
	"muster/wire"
)

// This file holds the changes that users request. Each modifies only the record; [Decide] then changes
// the hives. A method that fails may leave the record modified, so callers pass a copy.

// Caller is the user who requests a change, and the time of the request.
type Caller struct {
	By  string
	Now time.Time
}

const (
	maxFormer = 20
	// configReserve is the space in a config for its stamp and the mark of a restart.
	configReserve = 200
)

// startOf returns the start request for a policy, without hives and agents.
func startOf(p wire.AppRollout) wire.RolloutStart {
	s := wire.RolloutStart{Steps: p.Steps, MaxOff: p.MaxUnhealthy, HealthyFor: p.HealthyFor, Deadline: p.Deadline}
	if p.OnFailure == wire.OnFailureRollback {
		s.OnFailure = wire.OnFailureReturn
	}
	return s
}

// Apply creates or changes the app. def must have passed [Check], and pinned is its [WithSchedule] config
// with the newest versions of secrets. id is used if the app does not exist.
//
// An equal definition changes nothing, even if a secret has a newer version, except after a restore
// or a failed rollback: the stored secrets may have been revoked. The config of a failed version is tried again, and that
// of the good version withdraws any newer one.
func (a *App) Apply(def wire.AppApply, pinned wire.Config, id string, c Caller) error {
	a.ID = cmp.Or(a.ID, id)
	if a.Removed { // Decide starts the agents again
		a.Removed = false
		a.record(c.Now, c.By, "removal cancelled")
	}
	requested := WithSchedule(def)
	if a.Paused || a.Candidate != nil && a.Candidate.RollbackFailed && !a.Candidate.RollBack {
		requested = pinned
	}
	a.resume(c)
	a.retryCatchUp(c)
	if err := a.setSelector(def, c); err != nil {
		return err
	}
	if owner := cmp.Or(def.Owner, a.Owner); owner != a.Owner || !reflect.DeepEqual(def.Rollout, a.Policy) {
		if a.Owner, a.Policy = owner, def.Rollout; a.Versions > 0 {
			a.record(c.Now, c.By, "rollout settings or owner changed")
		}
	}
	if limit := *cmp.Or(def.MaxHives, new(0)); limit != a.MaxHives || !slices.Equal(def.Release, a.Release) {
		if a.MaxHives, a.Release = limit, def.Release; a.Versions > 0 {
			a.record(c.Now, c.By, "release command or max_hives changed")
		}
	}
	switch {
	case a.Candidate.isLive() && agentconfig.Satisfies(unstamped(a.Candidate.Config), requested):
	case a.Good != nil && agentconfig.Satisfies(unstamped(a.Good.Config), requested):
		if a.Candidate == nil {
			break
		}
		a.Prune = a.Prune && def.Prune // a prune that was requested with it does not outlast it
		if a.Candidate.Withdrawn || agentconfig.Unpinned(requested) == nil {
			a.withdraw(c)
			break
		}
		return a.returnTo(a.Good, a.withSecretsInService(a.Good.Config), c)
	default:
		if a.Good != nil { // a change that needs no restart must not cause one
			pinned = agentconfig.WithField(pinned, agentconfig.RestartField, agentconfig.Field(a.Good.Config, agentconfig.RestartField))
		}
		if err := a.addVersion(pinned, c, "applied"); err != nil {
			return err
		}
		a.Candidate.NeedsRelease = a.mustRelease() && (a.Good == nil || !sameConfig(&a.Candidate.Version, a.Good))
	}
	return nil
}

func (a *App) setSelector(def wire.AppApply, c Caller) error {
	if !maps.Equal(a.Select, def.Select) {
		a.Former = slices.DeleteFunc(a.Former, func(s Selector) bool { return maps.Equal(s, def.Select) })
		if a.Select != nil {
			a.Former = append(a.Former, a.Select)
			a.record(c.Now, c.By, "select changed to %s", Selector(def.Select))
		}
		if a.Select, a.Prune = def.Select, false; len(a.Former) > maxFormer && !def.Prune {
			return wire.Errorf(wire.AppState, "the app still runs on the hives of %d earlier selectors; apply it with --prune", maxFormer)
		}
	}
	if def.Prune && !a.Prune && len(a.Former) > 0 {
		a.Prune = true
		a.record(c.Now, c.By, "prune of the unselected hives requested")
	}
	return nil
}

func (s Selector) String() string {
	var labels []string
	for _, key := range slices.Sorted(maps.Keys(s)) {
		labels = append(labels, key+"="+s[key])
	}
	return strings.Join(labels, ",")
}

// addVersion makes config the candidate. It supersedes a rollout that is under way.
func (a *App) addVersion(config wire.Config, c Caller, how string) error {
	bare := agentconfig.Canonical(agentconfig.WithField(unstamped(config), agentconfig.RestartField, nil))
	if limit := wire.ConfigMax - configReserve; len(bare) > limit {
		return wire.Errorf(wire.TooLarge, `config has %d bytes, the limit is %d; give long texts as files with "from"`, len(bare), limit).
			With("size", len(bare)).With("limit", limit).With("field", "config")
	}
	a.retireRollout(c.Now)
	a.Versions, a.Named, a.Problem = a.Versions+1, 0, ""
	config = withStamp(config, agentconfig.Stamp{Version: a.Versions, Hash: fingerprint(config), Restore: a.Restore})
	old := a.Candidate
	a.Candidate = &Candidate{Version: Version{a.Versions, config, c.Now.UTC(), c.By}}
	a.inheritRelease(old)
	a.record(c.Now, c.By, "version %d %s", a.Versions, how)
	return nil
}

// CheckChangeable fails if the app does not exist, or is being removed.
func (a *App) CheckChangeable(name string) error {
	if !a.Exists() {
		return NotFound(name)
	} else if a.Removed {
		return wire.Errorf(wire.AppState, "app %s is being removed; apply it again to keep it", name)
	}
	return nil
}

// NotFound returns the error for an app that does not exist.
func NotFound(name string) error {
	return wire.Errorf(wire.AppNotFound, "app %s does not exist; muster app list shows all apps", name)
}

// Current returns the config of the newest version that has not failed or, if there is none, of the
// failed one. It has no stamp.
func (a *App) Current() wire.Config {
	if a.Good == nil || a.Candidate.isLive() {
		return unstamped(a.Candidate.Config)
	}
	return unstamped(a.Good.Config)
}

// Restart creates a version that restarts every agent. repinned is [App.Current] with the newest
// versions of its secrets.
func (a *App) Restart(repinned wire.Config, c Caller) error {
	if v := a.Candidate; a.Good == nil && !v.isLive() && v.NeedsRelease {
		return wire.Errorf(wire.AppState, "the app has no version to restart, because its release command has not succeeded; see muster app status, and apply again")
	}
	a.resume(c)
	mark := strconv.Quote(fmt.Sprintf("%s v%d", c.Now.UTC().Format(time.RFC3339), a.Versions+1))
	return a.addVersion(agentconfig.WithField(repinned, agentconfig.RestartField, []byte(mark)), c, "created as a restart")
}

// Remove has the app's agents set offline, and the app deleted afterwards. If owner is not "", the app
// must have that owner.
func (a *App) Remove(owner string, c Caller) error {
	if owner != "" && owner != a.Owner {
		return wire.Errorf(wire.AppState, "the app has the owner %q, not %q", a.Owner, owner)
	}
	if !a.Removed {
		a.Removed, a.Paused = true, false
		a.retireRollout(c.Now)
		a.retire(a.Last, c.Now)
		a.Last = ""
		a.record(c.Now, c.By, "removal requested")
	}
	return nil
}

// Pause stops all changes to hives after the restore with the given ID, because the record may be older
// than what they run.
func (a *App) Pause(restore string, now time.Time) {
	for i := range a.Runs { // they may have started since
		a.Runs[i].Allowed = a.Runs[i].Allowed || a.Runs[i].isActive()
	}
	if a.setRestore(restore); !a.Paused {
		a.Paused = true
		a.record(now, "restore", "paused after a restore")
	}
}

// setRestore stamps the versions with the ID of a restore, so that a hive which holds its restored
// agent accepts them from a rollout.
func (a *App) setRestore(id string) {
	a.Restore = id
	if a.Good != nil {
		a.Good = new(*a.Good)
		a.Good.Config = withRestore(a.Good.Config, id)
	}
	if a.Candidate != nil {
		a.Candidate.Config = withRestore(a.Candidate.Config, id)
	}
}

// Resume ends a [App.Pause], with the backup's config and the newest secrets.
func (a *App) Resume(prepare Prepare, c Caller) error {
	if a.Paused && !a.Removed && (a.Good != nil || a.Candidate.isLive()) {
		config, err := prepare(agentconfig.Unpin(a.Current()))
		if err != nil {
			return err
		}
		if a.resume(c); !agentconfig.Equal(config, a.Current()) {
			return a.addVersion(config, c, "created with the newest secrets")
		}
	}
	a.resume(c)
	return nil
}

// resume ends a [App.Pause]. The restore has also stopped the app's rollout, which knows nothing of what
// the hives have run since, so it is replaced. Only a first version needs its own for a rollback.
func (a *App) resume(c Caller) {
	if !a.Paused {
		return
	}
	if a.Rollout != nil && (a.Good != nil || a.Candidate.isLive()) {
		a.retireRollout(c.Now)
	} else if a.Rollout != nil {
		a.Rollout.Returning = false
	}
	a.Paused = false
	a.record(c.Now, c.By, "resumed")
}

// Definition returns the app in the form in which it is applied.
func (a *App) Definition() wire.AppApply {
	config := agentconfig.WithField(a.Current(), agentconfig.RestartField, nil)
	spec, _ := agentconfig.Parse(config) // Check has validated it
	def := wire.AppApply{
		Select: a.Select, Config: agentconfig.WithField(config, agentconfig.ScheduleField, nil), Rollout: a.Policy,
		Release: a.Release, Schedule: spec.Schedule, Owner: a.Owner, Prune: a.Prune,
	}
	if a.MaxHives > 0 {
		def.MaxHives = new(a.MaxHives)
	}
	return def
}
