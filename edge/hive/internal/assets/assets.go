// Package assets provides an agent (a program that a hive runs) with the files and secrets that its
// config names. Start with [Cache].
//
// There are two steps. [Cache.Stage] downloads and verifies everything while the agent's old process
// still runs. [Cache.Install] runs between the old and the new process. It only creates hard links,
// so it is quick, and needs neither the network nor space for the contents.
package assets

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/internal/agentconfig"
)

// Cache holds the files and secrets of one agent: those that are installed, and those of the version
// before or after. The agent's directory has hard links to its entries.
type Cache struct {
	dir     string
	workDir string
}

// CacheOf returns the cache of an agent in a hive's store. workDir is the agent's directory.
func CacheOf(store, agent, workDir string) Cache {
	return Cache{filepath.Join(store, "files", agent), workDir}
}

const (
	secretPrefix = "secret-"
	manifestName = "installed.json"
)

// asset is one entry of a cache.
type asset struct {
	agentconfig.File        // Path is "" for the value of a variable
	variable         string // the variable's name, or ""
}

func assetsOf(spec agentconfig.Spec) (all []asset) {
	for _, f := range spec.Files {
		all = append(all, asset{File: f})
	}
	for _, name := range slices.Sorted(maps.Keys(spec.EnvSecrets)) {
		all = append(all, asset{agentconfig.File{Secret: spec.EnvSecrets[name]}, name})
	}
	return all
}

func (a asset) isSecret() bool { return a.Secret.Name != "" }

// digest returns the SHA-256 of an asset that is no secret.
func (a asset) digest() string {
	if a.Text == nil {
		return a.SHA256
	}
	sum := sha256.Sum256([]byte(*a.Text))
	return hex.EncodeToString(sum[:])
}

// key returns the entry's file name. It identifies the contents and the mode, which hard links share.
func (a asset) key() string {
	key := a.digest()
	if a.isSecret() {
		key = secretPrefix + a.Secret.Name + "." + a.Secret.Version
	}
	if a.Executable {
		key += ".x"
	}
	return key
}

// mode returns the entry's permissions. Files are read-only, because writing to one would also change
// the cached copy.
func (a asset) mode() fs.FileMode {
	mode := fs.FileMode(0o400)
	if a.isSecret() {
		mode = 0o600
	}
	if a.Executable {
		mode |= 0o100
	}
	return mode
}

func (a asset) String() string {
	if a.isSecret() {
		return "secret " + a.Secret.Name
	}
	return "file " + a.Path
}

func (c Cache) path(key string) string { return filepath.Join(c.dir, key) }

// Has reports whether the cache has an entry for every file and secret of spec.
func (c Cache) Has(spec agentconfig.Spec) bool {
	return !slices.ContainsFunc(assetsOf(spec), func(a asset) bool {
		_, err := os.Stat(c.path(a.key()))
		return err != nil
	})
}

// manifest records what was last installed.
type manifest struct {
	Paths map[string]string `json:"paths"` // the key of each file in the agent's directory
	Keys  []string          `json:"keys"`  // all keys, including those of variables
}

// readManifest returns an empty manifest if none is readable. Files are then left behind, which is
// harmless.
func (c Cache) readManifest() (m manifest) {
	if text, err := os.ReadFile(c.path(manifestName)); err != nil || json.Unmarshal(text, &m) != nil {
		return manifest{}
	}
	return m
}

// Install places the files of spec, which must have been staged, in the agent's directory. It removes
// the files that an earlier call placed there, unless the agent has replaced them.
func (c Cache) Install(spec agentconfig.Spec) error {
	old, next := c.readManifest(), manifest{Paths: map[string]string{}}
	if len(old.Keys) == 0 && !spec.HasAssets() {
		return nil
	}
	root, err := os.OpenRoot(c.workDir) // does not follow symbolic links out of the directory
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // a directory
	for _, a := range assetsOf(spec) {
		if next.Keys = append(next.Keys, a.key()); a.Path != "" {
			next.Paths[a.Path] = a.key()
		}
	}
	for name, key := range old.Paths {
		if next.Paths[name] == "" && c.isLinked(root, name, key) {
			for ; name != "." && root.Remove(name) == nil; name = path.Dir(name) { // and the directories that become empty
			}
		}
	}
	for name, key := range next.Paths {
		if err := c.link(root, name, key); err != nil {
			return fmt.Errorf("install file %s: %w", name, err)
		}
	}
	if !slices.Equal(old.Keys, next.Keys) || !maps.Equal(old.Paths, next.Paths) {
		text, _ := json.Marshal(next)                       // the paths came from JSON
		_ = os.WriteFile(c.path(manifestName), text, 0o600) // a full disk must not prevent the start
	}
	return nil
}

// isLinked reports whether a file in the agent's directory is the cache's entry.
func (c Cache) isLinked(root *os.Root, name, key string) bool {
	installed, err := root.Lstat(name)
	cached, cachedErr := os.Stat(c.path(key))
	return err == nil && cachedErr == nil && os.SameFile(installed, cached)
}

// link atomically replaces a file in the agent's directory by the cache's entry.
func (c Cache) link(root *os.Root, name, key string) error {
	if c.isLinked(root, name, key) {
		return nil
	}
	const temporary = agentconfig.ReservedPrefix + "link"
	_ = root.Remove(temporary) // left by a crash
	if err := cmp.Or(root.MkdirAll(path.Dir(name), 0o700), os.Link(c.path(key), filepath.Join(c.workDir, temporary))); err != nil {
		return err
	}
	return root.Rename(temporary, name)
}

// Env returns the variables of spec whose values are secrets. Like a shell's $(cat FILE), it drops a
// final line break.
func (c Cache) Env(spec agentconfig.Spec) (map[string]string, error) {
	env := map[string]string{}
	for _, a := range assetsOf(agentconfig.Spec{EnvSecrets: spec.EnvSecrets}) {
		value, err := os.ReadFile(c.path(a.key()))
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", a, err)
		}
		if bytes.IndexByte(value, 0) >= 0 {
			return nil, fmt.Errorf("%s contains a NUL byte, so it cannot be the variable %s; put it in a file", a, a.variable)
		}
		if line, found := bytes.CutSuffix(value, []byte("\n")); found {
			value = bytes.TrimSuffix(line, []byte("\r"))
		}
		env[a.variable] = string(value)
	}
	return env, nil
}

// minRedacted is the length of the shortest line of a secret that Redact replaces. Shorter ones, such
// as the braces of a JSON file, occur in ordinary output.
const minRedacted = 6

// Redact replaces each line of the agent's secrets in text. This catches a program that prints its
// settings by accident, but not one that encodes them.
func (c Cache) Redact(text []byte) []byte {
	entries, _ := os.ReadDir(c.dir) // most agents have no cache
	var lines [][]byte
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), secretPrefix) {
			value, _ := os.ReadFile(c.path(e.Name())) // it may just have been pruned
			for line := range bytes.Lines(value) {
				lines = append(lines, bytes.TrimSpace(line))
			}
		}
	}
	slices.SortFunc(lines, func(a, b []byte) int { return len(b) - len(a) }) // one may contain another
	for _, line := range lines {
		if len(line) >= minRedacted && bytes.Contains(text, line) {
			text = bytes.ReplaceAll(text, line, []byte(redacted))
		}
	}
	for _, line := range lines {
		text = redactEnds(text, line)
	}
	return text
}

const redacted = "[secret]"

// redactEnds replaces the part of line that is left at either end of a text which was cut to a length.
func redactEnds(text, line []byte) []byte {
	for n := min(len(line), len(text)); n >= minRedacted; n-- {
		if rest, ok := bytes.CutPrefix(text, line[len(line)-n:]); ok {
			text = append([]byte(redacted), rest...)
		}
		if rest, ok := bytes.CutSuffix(text, line[:n]); ok {
			text = append(slices.Clip(rest), redacted...)
		}
	}
	return text
}

// Remove deletes the cache.
func (c Cache) Remove() error { return os.RemoveAll(c.dir) }

// prune deletes the entries that are neither installed nor needed by one of specs.
func (c Cache) prune(specs ...agentconfig.Spec) error {
	keep := append(c.readManifest().Keys, manifestName)
	for _, spec := range specs {
		for _, a := range assetsOf(spec) {
			keep = append(keep, a.key(), a.key()+partialSuffix)
		}
	}
	entries, err := os.ReadDir(c.dir)
	for _, e := range entries {
		if !slices.Contains(keep, e.Name()) {
			err = errors.Join(err, os.RemoveAll(c.path(e.Name())))
		}
	}
	return err
}
