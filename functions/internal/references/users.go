package references

import (
	"context"
	"slices"
	"sync"

	"muster/internal/agentconfig"
	"muster/internal/fleet"
	"muster/runtime/index"
	"muster/runtime/store"
	"muster/wire"
)

// Users finds the apps and agents that are meant to run with certain versions of secrets. Unlike a
// holder, a config that is only kept for a rollback is no user. Users keeps indexes between calls,
// because the status summary asks every few seconds.
type Users struct {
	indexes []*index.Index

	mu     sync.Mutex
	apps   map[string][]string    // the secrets' keys of each app that exists
	paused map[string]bool        // the apps that are paused after a restore
	hives  map[string][]agentUser // the agents that are declared up with secrets
}

type agentUser struct {
	name    string
	stamped bool // an app has declared it, and has the same name
	keys    []string
}

// NewUsers returns a Users that reads nothing before its first use.
func NewUsers(apps, declarations store.Log) *Users {
	u := &Users{apps: map[string][]string{}, paused: map[string]bool{}, hives: map[string][]agentUser{}}
	u.indexes = []*index.Index{index.New(apps, u.setApp), index.New(declarations, u.setDeclaration)}
	return u
}

// Sync makes [Users.Of] reflect all changes that were stored before the call. It skips unreadable
// records, which status reports elsewhere.
func (u *Users) Sync(ctx context.Context) error {
	for _, x := range u.indexes {
		if err := x.Sync(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Of returns the sorted users of any of keys. Agents have the form hive/agent. Those of an app are
// listed as that app.
func (u *Users) Of(keys []string) (apps, agents []string) {
	isWanted := func(key string) bool { return slices.Contains(keys, key) }
	u.mu.Lock()
	defer u.mu.Unlock()
	for name, used := range u.apps {
		if slices.ContainsFunc(used, isWanted) {
			apps = append(apps, name)
		}
	}
	for hive, declared := range u.hives {
		for _, a := range declared {
			switch _, appExists := u.apps[a.name]; {
			case !slices.ContainsFunc(a.keys, isWanted):
			case a.stamped && appExists:
				apps = append(apps, a.name)
			default:
				agents = append(agents, hive+"/"+a.name)
			}
		}
	}
	slices.Sort(apps)
	slices.Sort(agents)
	return slices.Compact(apps), agents
}

func (u *Users) setApp(r wire.Revision) {
	app, err := fleet.DecodeApp(r.Value)
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.apps, r.Key)
	delete(u.paused, r.Key)
	if r.Absent() || !wire.ValidName(r.Key) || err != nil || app.Removed { // see Sync
		return
	}
	keys := secretKeys(app.Good.Config)
	if c := app.Candidate; c.Failure == "" && !c.RollBack {
		keys = append(keys, secretKeys(c.Config)...)
	}
	u.apps[r.Key], u.paused[r.Key] = keys, app.Paused
}

// IsPaused reports whether an app is paused after a restore. Restarting it would ship the backup's version.
func (u *Users) IsPaused(app string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.paused[app]
}

func (u *Users) setDeclaration(r wire.Revision) {
	var users []agentUser
	agents, _ := agentsOf(r) // see Sync
	for _, a := range agents {
		if keys := secretKeys(a.Config()); a.State == wire.Up && keys != nil {
			_, stamped := agentconfig.StampOf(a.Config())
			users = append(users, agentUser{a.Name, stamped, keys})
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.hives[r.Key] = users; users == nil {
		delete(u.hives, r.Key)
	}
}

func secretKeys(config wire.Config) (keys []string) {
	for _, r := range agentconfig.References(config) {
		if r.Secret.Name != "" {
			keys = append(keys, SecretKey(r.Secret.Name, r.Secret.Version))
		}
	}
	return keys
}
