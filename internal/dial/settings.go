package dial

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"muster/internal/textfile"
)

// This file merges connection settings from flags, environment variables and a NATS context.

// setting is one connection setting. Any setting may hold a secret that was put there by mistake,
// so errors name the source and do not print the value.
type setting struct {
	value  string
	source string // flag, variable or context field; begins each error message
}

// errorf returns a [SettingError] whose message begins with the setting's source.
func (s setting) errorf(format string, args ...any) error {
	return SettingError{fmt.Errorf("%s "+format, append([]any{s.source}, args...)...)}
}

// settings holds a connection's settings, keyed by the JSON field names of a NATS context.
type settings map[string]setting

// authFields are the settings that authenticate a user. If a flag or environment variable sets any
// of them, the NATS context's values for all of them are ignored, so that two identities are never
// mixed.
var authFields = []string{"creds", "nsc", "user", "password", "token", "nkey", "user_jwt", "user_seed"}

// envFields maps the nats CLI's environment variables that have no flag in Muster to context
// fields.
var envFields = []struct{ name, field string }{
	{"NATS_USER", "user"}, {"NATS_PASSWORD", "password"}, {"NATS_TOKEN", "token"}, {"NATS_NKEY", "nkey"}, {"NATS_JWT", "user_jwt"},
	{"NATS_SEED", "user_seed"}, {"NATS_CERT", "cert"}, {"NATS_KEY", "key"}, {"NATS_SOCKS_PROXY", "socks_proxy"},
}

// settings merges the NATS context, the environment and the flags, in increasing order of
// precedence, with three exceptions:
//
//   - If --context is set, the environment variables are ignored.
//   - If --creds or NATS_CREDS is set, the variables in envFields are ignored.
//   - If --nats or NATS_URL is set, the context chosen with `nats context select` is not loaded.
func (c Flags) settings() (settings, error) {
	flags, s := c, settings{}
	c = c.WithEnv() // c now includes the environment; flags holds only the command line
	sourceOf := func(flag, flagValue, variable string) string {
		if flagValue != "" {
			return flag
		}
		return variable
	}
	overrides := settings{}
	for field, override := range map[string]setting{
		"url":          {c.NATS, sourceOf("--nats", flags.NATS, "NATS_URL")},
		"creds":        {c.Creds, sourceOf("--creds", flags.Creds, "NATS_CREDS")},
		"ca":           {c.TLSCA, sourceOf("--tlsca", flags.TLSCA, "NATS_CA")},
		"inbox_prefix": {c.Inbox, sourceOf("--inbox-prefix", flags.Inbox, "MUSTER_INBOX_PREFIX")},
		"context":      {c.Context, sourceOf("--context", flags.Context, "NATS_CONTEXT")},
	} {
		if override.value != "" {
			overrides[field] = override
		}
	}
	if flags.Context == "" {
		for _, v := range envFields {
			if value := os.Getenv(v.name); value != "" && overrides["creds"].value == "" {
				overrides[v.field] = setting{value, v.name}
			}
		}
	}
	for field, override := range overrides {
		if err := override.trim(); err != nil {
			return nil, err
		}
		overrides[field] = override
	}
	if overrides["url"].value == "" || overrides["context"].value != "" {
		if err := s.loadContext(overrides["context"]); err != nil {
			return nil, err
		}
	}
	delete(overrides, "context")
	for _, authField := range authFields {
		if _, ok := overrides[authField]; ok {
			for _, other := range authFields {
				delete(s, other)
			}
		}
	}
	maps.Copy(s, overrides)
	return s, nil
}

// trim removes surrounding white space, such as a newline left by a file or template. It rejects a
// quoted value instead of unquoting it, because the quotes could be part of a secret.
func (s *setting) trim() error {
	s.value = strings.TrimSpace(s.value)
	if s.value == "" {
		return s.errorf("is blank")
	}
	if q := s.value[0]; len(s.value) > 1 && (q == '"' || q == '\'') && s.value[len(s.value)-1] == q {
		return s.errorf("is wrapped in literal quotes; remove them (only a shell strips quotes from an environment file)")
	}
	return nil
}

// reject returns an error if s has one of the given fields, which Muster does not support and would
// otherwise silently ignore. advice tells the user what to do instead.
func (s settings) reject(advice string, fields ...string) error {
	for _, field := range fields {
		if entry, ok := s[field]; ok {
			return entry.errorf("is not supported; remove it, and %s", advice)
		}
	}
	return nil
}

// loadContext adds the fields of a NATS context to s. context.value is a context name or a file
// path. If it is empty, the context chosen with `nats context select` is loaded, if there is one.
func (s settings) loadContext(context setting) error {
	file := context.value
	if !strings.ContainsRune(file, filepath.Separator) && !strings.HasSuffix(file, ".json") {
		config := os.Getenv("XDG_CONFIG_HOME")
		if config == "" {
			home := homeDir()
			if home == "" && file == "" {
				return nil // no home directory, as for a system service, so no selected context
			}
			config = filepath.Join(home, ".config")
		}
		config = filepath.Join(config, "nats")
		if file == "" {
			selected, err := textfile.Read(filepath.Join(config, "context.txt"))
			if file = strings.TrimSpace(string(selected)); err != nil || file == "" {
				return nil //nolint:nilerr // no context is selected
			}
			context.source = "nats context select"
		}
		if strings.Contains(file, "..") {
			return context.errorf("is not a valid NATS context name; list contexts with nats context ls")
		}
		file = filepath.Join(config, "context", file+".json")
	}
	text, err := textfile.Read(file)
	if errors.Is(err, fs.ErrNotExist) {
		return context.errorf("names a NATS context whose %w; list contexts with nats context ls", fs.ErrNotExist)
	}
	context.source += " names a NATS context that"
	if err != nil {
		return context.errorf("cannot be read: %w", withoutPath(err))
	}
	var fields map[string]any
	if err := json.Unmarshal(text, &fields); err != nil {
		at := ""
		if e, ok := errors.AsType[*json.SyntaxError](err); ok && e.Offset > 0 {
			cause := cmp.Or(textfile.Suspect(string(text[e.Offset-1:])), "check for a comment, a trailing comma or a missing end")
			at = fmt.Sprintf(", at byte %d: %s", e.Offset, cause)
		} else if ok {
			at = ": the file is empty"
		}
		return context.errorf("is not valid JSON%s", at)
	}
	for field, value := range fields {
		field = strings.ToLower(field) // as in the nats CLI, which decodes into a struct
		entry := setting{source: fmt.Sprintf("field %s of the NATS context %s", field, strings.TrimSuffix(filepath.Base(file), ".json"))}
		switch v := value.(type) {
		case string:
			entry.value = v
		case bool:
			if v {
				entry.value = "true"
			}
		case float64: // for example, a numeric token without quotes
			if slices.Contains(authFields, field) {
				return entry.errorf("must be a JSON string; put it in quotes")
			}
		}
		if entry.value != "" {
			s[field] = entry
		}
	}
	s.findBeside(file, "nkey", "creds", "ca", "cert", "key")
	return nil
}

// findBeside replaces each of the fields that names an unreadable file by a file of the same name beside
// the context, if there is one. A context then still works after it was copied with its files.
func (s settings) findBeside(context string, fields ...string) {
	for _, field := range fields {
		entry := s[field]
		if entry.path() == "" || readable(entry.path()) {
			continue
		}
		if beside := filepath.Join(filepath.Dir(context), filepath.Base(entry.path())); readable(beside) {
			entry.value = beside
			s[field] = entry
		}
	}
}

// readable reports whether file exists and may be read. It does not open a pipe, which could block.
func readable(file string) bool {
	info, err := os.Stat(file)
	if err == nil && info.Mode().IsRegular() {
		_, err = textfile.Read(file)
	}
	return err == nil
}

// withoutPath strips the path from a file error, because the path may be a misplaced secret.
func withoutPath(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return e.Err
	}
	return err
}
