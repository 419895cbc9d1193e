package manifest

import (
	"maps"
	"path/filepath"
	"slices"

	"muster/internal/agentconfig"
	"muster/wire"
)

// Set holds the merged contents of all files. Create one with [NewSet].
type Set struct {
	Hives Fleet
	Apps  map[string]*App // by name
}

// NewSet returns an empty Set.
func NewSet() Set { return Set{Fleet{}, map[string]*App{}} }

// App is the document of one app.
type App struct {
	Body   wire.AppApply
	origin origin
}

// Place returns the "file:line" of the field at a dotted path.
func (a *App) Place(field string) string { return a.origin.location(field) }

func (s Set) addApp(e entry, d origin) *wire.Error {
	switch earlier := s.Apps[e.App]; {
	case e.Hive != "" || e.Agents != nil || e.Labels != nil || e.DryRun || e.Existing || e.IfRevision != nil || e.Reply != "":
		return wire.Invalid("", "a document has either app, select, config and rollout, or the fields of a hive; separate documents with ---")
	case !wire.ValidName(e.App):
		return wire.Invalid("app", "app is required, and must match %s", wire.NamePattern)
	case agentconfig.Field(wire.Config(d.JSON), "schedule").Kind() == 'n': // the job would run all the time
		return wire.Invalid("schedule", "schedule is empty; give one, or remove the field")
	case earlier != nil:
		return wire.Invalid("app", "app %s is also defined in %s", e.App, earlier.Place("app"))
	}
	s.Apps[e.App] = &App{wire.AppApply{Select: e.Select, Config: e.Config, Rollout: e.Rollout, Release: e.Release, Schedule: e.Schedule, MaxHives: e.MaxHives}, d}
	return nil
}

// Config is a config or a patch in one of the documents.
type Config struct {
	Value  *wire.Config // part of the request to send
	Hive   string       // "" for an app
	path   string       // of the config in its document
	origin origin
}

// Place returns the "file:line" of a field of the config, given as a dotted path.
func (c Config) Place(field string) string { return c.origin.location(c.path + "." + field) }

// Resolve returns the path of a local file that the config names. A relative path starts at the
// directory of the config's document.
func (c Config) Resolve(from string) string {
	if filepath.IsAbs(from) {
		return filepath.Clean(from)
	}
	return filepath.Join(filepath.Dir(c.origin.file), from)
}

// Configs returns the configs that may name files and secrets, in a fixed order. It omits a hive's
// configs without a command, because they are for a hook, which may give the fields another meaning.
func (s Set) Configs() (all []Config) {
	for _, name := range slices.Sorted(maps.Keys(s.Apps)) {
		all = append(all, Config{&s.Apps[name].Body.Config, "", "config", s.Apps[name].origin})
	}
	for _, hive := range slices.Sorted(maps.Keys(s.Hives)) {
		h := s.Hives[hive]
		for _, name := range slices.Sorted(maps.Keys(h.Body.Agents)) {
			switch agent := h.Body.Agents[name]; {
			case agent.State == wire.Destroyed:
			case agentconfig.MayRefer(agent.Patch):
				all = append(all, Config{&agent.Patch, hive, "agents." + name + ".patch", h.origins[name]})
			case agentconfig.MayHaveAssets(agent.Config) && agentconfig.Field(agent.Config, "command").Kind() == '[':
				all = append(all, Config{&agent.Config, hive, "agents." + name + ".config", h.origins[name]})
			}
		}
	}
	return all
}
