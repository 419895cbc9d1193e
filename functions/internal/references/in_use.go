package references

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"muster/internal/agentconfig"
	"muster/wire"
)

// Everything stands for all keys in a rollout's list of replaced references, if that list would be
// too long.
const Everything = "*"

// InUse has an entry for the key of each file and secret version in use.
type InUse map[string]*Use

// Use says what keeps one file or secret version.
type Use struct {
	Holder string // describes the first holder for an error message
	Path   string // a file's path in the first config that has it
	// App and Version name a good version before the previous one, if only such versions hold the key.
	// Nothing runs them, and only a rollback on request needs them.
	App     string
	Version int

	users map[string]bool
}

// holder is a record, or a part of one, that refers to files and secrets.
type holder struct {
	name, description string
	app               string // set for a good version before the previous one
	version           int
}

// Holder returns what keeps key in use, or "".
func (u InUse) Holder(key string) string {
	for _, key := range []string{key, Everything} {
		if use := u[key]; use != nil {
			return use.Holder
		}
	}
	return ""
}

// SecretHolder returns what keeps any version of a secret in use, or "".
func (u InUse) SecretHolder(name string) string {
	for _, key := range slices.Sorted(maps.Keys(u)) {
		if strings.HasPrefix(key, SecretKey(name, "")) {
			return u[key].Holder
		}
	}
	return u.Holder(Everything)
}

// Users names the first few of the holders of key, or returns "" if there is none.
func (u InUse) Users(key string) string {
	const shown = 3
	var names []string
	for _, key := range []string{key, Everything} {
		if use := u[key]; use != nil {
			names = append(names, slices.Sorted(maps.Keys(use.users))...)
		}
	}
	if len(names) > shown {
		names = append(names[:shown], fmt.Sprint(len(names)-shown, " more"))
	}
	return strings.Join(names, ", ")
}

func (u InUse) add(keys []string, h holder) {
	for _, key := range keys {
		use := u[key]
		if use == nil {
			use = &Use{Holder: h.description, App: h.app, users: map[string]bool{}}
			u[key] = use
		}
		if use.Version = max(use.Version, h.version); use.App != h.app {
			use.App = ""
		}
		if h.name != "" {
			use.users[h.name] = true
		}
	}
}

func (u InUse) addConfig(config wire.Config, h holder) {
	u.add(Keys(config), h)
	for _, r := range agentconfig.References(config) {
		if use := u[r.SHA256]; r.SHA256 != "" && use.Path == "" {
			_, use.Path, _ = strings.Cut(r.Field, ".")
		}
	}
}

// addAgent adds the config of an agent. Among the users, an app stands for the agents that it has
// declared, if it still keeps their files.
func (u InUse) addAgent(hive, agent string, config wire.Config, why string) {
	h := holder{name: "agent " + hive + "/" + agent, description: fmt.Sprintf("agent %s of hive %s, %s", agent, hive, why)}
	if _, stamped := agentconfig.StampOf(config); stamped && !slices.ContainsFunc(Keys(config), func(key string) bool { return u.Holder(key) != appHolder(agent) }) {
		h.name = ""
	}
	u.addConfig(config, h)
}

func appHolder(app string) string { return "a version of app " + app }
