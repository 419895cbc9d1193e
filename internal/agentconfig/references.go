package agentconfig

import (
	"maps"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// This file finds and rewrites a config's references to files and secrets. Unlike [Parse], it accepts
// any config or patch, and ignores entries that have another form.

// Fields that Muster adds to a config.
const (
	// RestartField holds a value that changes with each requested restart. A hive restarts the agent
	// because its config has changed, so this works with every release.
	RestartField = "muster_restart"
	// AppField identifies the version of an app that the config belongs to. Changing only this field
	// restarts nothing.
	AppField = "muster_app"
	// ScheduleField holds the schedule of an app, so that each version has its own.
	ScheduleField = "muster_schedule"
)

// Reference is an entry of "env" or "files" that refers to a secret, a stored file or a local file.
type Reference struct {
	Field  string // dotted path of the entry, such as "files.web"
	Secret SecretRef
	SHA256 string
	Size   int64
	From   *string

	Directory bool // see [File.Directory]
}

// References returns the references of a config, sorted by field.
func References(c wire.Config) (all []Reference) {
	Rewrite(c, func(r *Reference) { all = append(all, *r) })
	return all
}

// MayRefer is a quick test that is true for every config with references, and for few others.
func MayRefer(c wire.Config) bool {
	return slices.ContainsFunc([]string{`"secret"`, `"sha256"`, `"from"`, `\u00`}, func(s string) bool { return strings.Contains(string(c), s) })
}

// Rewrite lets edit modify each reference, and returns the resulting config. If edit modifies
// nothing, that is c byte for byte.
func Rewrite(c wire.Config, edit func(*Reference)) wire.Config {
	if !MayRefer(c) {
		return c
	}
	fields, _ := decode(c)
	edited := false
	for _, section := range []string{"env", filesField} {
		entries, _ := decode(wire.Config(fields[section]))
		for _, name := range slices.Sorted(maps.Keys(entries)) {
			if value := rewriteEntry(section, name, entries[name], edit); value != nil {
				entries[name], edited = value, true
				fields[section] = encode(entries)
			}
		}
	}
	if !edited {
		return c
	}
	return wire.Config(encode(fields))
}

// rewriteEntry returns the entry as edit has modified it, or nil if it is unmodified or no reference.
// It preserves the entry's other fields, which in a patch may be null.
func rewriteEntry(section, name string, value jsontext.Value, edit func(*Reference)) jsontext.Value {
	var e fileEntry
	if value.Kind() != '{' || json.Unmarshal(value, &e) != nil {
		return nil
	}
	before := Reference{Field: section + "." + name, Secret: e.SecretRef}
	if section == filesField {
		before.SHA256, before.From, before.Directory = e.SHA256, e.From, e.Directory
		if e.Size != nil {
			before.Size = *e.Size
		}
	}
	if before.Secret.Name == "" && before.SHA256 == "" && before.From == nil {
		return nil
	}
	after := before
	if edit(&after); after == before {
		return nil
	}
	entry, _ := decode(wire.Config(value))
	if delete(entry, "version"); after.Secret.Version != "" {
		entry["version"] = encode(after.Secret.Version)
	}
	if after.SHA256 != before.SHA256 {
		delete(entry, "from")
		entry["sha256"], entry["size"] = encode(after.SHA256), encode(after.Size)
	}
	if after.Directory {
		entry["directory"] = jsontext.Value("true")
	}
	return encode(entry)
}

// Unpinned returns the sorted names of the secrets that c refers to without a version.
func Unpinned(c wire.Config) (names []string) {
	for _, r := range References(c) {
		if r.Secret.Version == "" && wire.ValidName(r.Secret.Name) {
			names = append(names, r.Secret.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Pin adds a version to each reference to a secret that has none. versions is keyed by name.
func Pin(c wire.Config, versions map[string]string) wire.Config {
	return Rewrite(c, func(r *Reference) {
		if r.Secret.Name != "" && r.Secret.Version == "" {
			r.Secret.Version = versions[r.Secret.Name]
		}
	})
}

// Unpin removes the versions from all references to secrets.
func Unpin(c wire.Config) wire.Config {
	return Rewrite(c, func(r *Reference) {
		if r.Secret.Name != "" {
			r.Secret.Version = ""
		}
	})
}

// Satisfies reports whether stored is the requested config, apart from what Muster has added to it:
// the versions of secrets, and [RestartField]. Requesting a config again must not restart its agent.
func Satisfies(stored, requested wire.Config) bool {
	if strings.Contains(string(stored), RestartField) && Field(requested, RestartField) == nil {
		stored = WithField(stored, RestartField, nil)
	}
	versions := map[string]string{} // by field
	for _, r := range References(stored) {
		versions[r.Field] = r.Secret.Version
	}
	unresolved := false
	requested = Rewrite(requested, func(r *Reference) {
		if r.Secret.Name != "" && r.Secret.Version == "" {
			r.Secret.Version = versions[r.Field]
			unresolved = unresolved || r.Secret.Version == "" // the secret may exist by now
		}
	})
	return !unresolved && Equal(stored, requested)
}

// Field returns the value of a top-level field, or nil.
func Field(c wire.Config, name string) jsontext.Value {
	fields, _ := decode(c)
	return fields[name]
}

// WithField returns c with a top-level field set to value, or removed if value is nil. It returns an
// invalid config unchanged.
func WithField(c wire.Config, name string, value jsontext.Value) wire.Config {
	fields, err := decode(c)
	if err != nil {
		return c
	}
	if fields[name] = value; value == nil {
		delete(fields, name)
	}
	return wire.Config(encode(fields))
}

// encode encodes a value that was decoded from JSON, which cannot fail.
func encode[T object | string | int64](value T) jsontext.Value {
	text, _ := json.Marshal(value, json.Deterministic(true), jsontext.PreserveRawStrings(true))
	return text
}

// MayHaveAssets is like [MayRefer], but is also true for a config with text, templates or services' addresses.
func MayHaveAssets(c wire.Config) bool {
	return MayRefer(c) || slices.ContainsFunc([]string{`"text"`, `"template"`, `"service"`}, func(s string) bool { return strings.Contains(string(c), s) })
}
