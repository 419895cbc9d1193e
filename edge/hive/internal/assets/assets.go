// Package assets provides an agent with the files and secrets that its config names. Start with [Cache].
//
// There are two steps. [Cache.Stage] downloads, verifies and copies everything while the agent's old
// process still runs. [Cache.Install] runs before each start, and needs no network. It renames those
// copies into place, and restores the files that the agent has changed.
//
// The agent can write to anything in its directory, so each file there is a copy of its own. Only a
// full disk makes a file a hard link to the cache's entry, as all files were in earlier releases. An
// entry is therefore verified before each use.
package assets

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"muster/internal/agentconfig"
)

// Cache holds the files and secrets of one agent: those that are installed, those of the next version,
// and the files of the previous one.
type Cache struct {
	dir       string
	workDir   string
	digests   *Digests
	freeSpace func(dir string) int64
}

// CacheOf returns the cache of an agent in a hive's store. workDir is the agent's directory.
func CacheOf(store, agent, workDir string, digests *Digests) Cache {
	return Cache{filepath.Join(store, "files", agent), workDir, digests, freeSpace}
}

// Names in a cache. An entry's name is its key.
const (
	secretPrefix = "secret-"
	sumPrefix    = "sum-"  // with a secret's key: the SHA-256 of the value that was fetched
	copyPrefix   = "copy-" // a copy of an entry, which waits to be installed
	manifestName = "installed.json"

	executableSuffix = ".x"
)

// asset is one entry of a cache.
type asset struct {
	agentconfig.File        // Path is "" for the value of a variable
	variable         string // the variable's name, or ""
}

func assetsOf(spec agentconfig.Spec) (all []asset) {
	for _, f := range spec.Files {
		if f.Template == nil { // a template has no entry, because each start renders it
			all = append(all, asset{File: f})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(spec.EnvSecrets)) {
		all = append(all, asset{File: agentconfig.File{Secret: spec.EnvSecrets[name]}, variable: name})
	}
	return all
}

func (a asset) isSecret() bool { return a.Secret.Name != "" }

// digest returns the SHA-256 of an asset that is not a secret.
func (a asset) digest() string {
	if a.Text == nil {
		return a.SHA256
	}
	return digestOf([]byte(*a.Text))
}

// copyName returns the name under which the copy for the asset's path waits in the cache.
func (a asset) copyName() string { return copyPrefix + digestOf([]byte(a.key()+"/"+a.Path)) }

// key returns the entry's file name. It identifies the contents and the mode.
func (a asset) key() string {
	key := a.digest()
	if a.isSecret() {
		key = secretPrefix + a.Secret.Name + "." + a.Secret.Version
	}
	if a.Executable {
		key += executableSuffix
	}
	return key
}

// mode returns the permissions of the entry and its copies. Files are read-only, because the next start
// discards any change.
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
	} else if a.Directory {
		return "directory " + a.Path
	}
	return "file " + a.Path
}

func (c Cache) path(key string) string { return filepath.Join(c.dir, key) }

// Has reports whether the cache has an intact entry for every file and secret of spec, and an address
// for every service.
func (c Cache) Has(spec agentconfig.Spec) bool {
	return !slices.ContainsFunc(assetsOf(spec), func(a asset) bool { return !c.isIntact(a) }) &&
		!slices.ContainsFunc(spec.Services(), func(service string) bool { return c.address(service, knownPrefix) == "" })
}

// isIntact reports whether the cache has the asset's entry, with the stored contents.
func (c Cache) isIntact(a asset) bool { return c.holds(c.path(a.key()), a.key()) }

// expected returns the digest that the entry with this key and its copies must have, or "" if that is
// unknown. A secret without a recorded digest is taken as it is, unless it is empty, which no stored
// secret is.
func (c Cache) expected(key string) string {
	if !strings.HasPrefix(key, secretPrefix) {
		return strings.TrimSuffix(key, executableSuffix)
	}
	if digest := cmp.Or(c.recorded(key), c.digests.ofPath(c.path(key))); digest != digestOf(nil) {
		return digest
	}
	return ""
}

// recorded returns the digest that a secret had when it was fetched. It returns "" for a secret that an
// earlier release fetched, and which the agent may have changed since.
func (c Cache) recorded(key string) string {
	if digest, err := os.ReadFile(c.path(sumPrefix + key)); err == nil && agentconfig.ValidDigest(string(digest)) {
		return string(digest)
	}
	return ""
}

// Env returns the variables of spec whose values are secrets or addresses, as the agent got them at its
// latest start. Like a shell's $(cat FILE), it drops a secret's final line break.
func (c Cache) Env(spec agentconfig.Spec) (map[string]string, error) {
	return c.env(spec, heldPrefix, knownPrefix)
}

// LatestEnv is like [Cache.Env], with the last known addresses.
func (c Cache) LatestEnv(spec agentconfig.Spec) (map[string]string, error) {
	return c.env(spec, knownPrefix)
}

func (c Cache) env(spec agentconfig.Spec, addressPrefixes ...string) (map[string]string, error) {
	env := map[string]string{}
	for name, ref := range spec.EnvServices {
		if env[name] = ref.Of(c.address(ref.Name, addressPrefixes...)); env[name] == "" {
			return nil, fmt.Errorf("no address of the service %s is known yet", ref.Name)
		}
	}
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

// Entry returns the path of a staged file's contents.
func (c Cache) Entry(f agentconfig.File) string { return c.path(asset{File: f}.key()) }

// WorkDir returns the directory in which the files are installed.
func (c Cache) WorkDir() string { return c.workDir }

// Exists reports whether the cache has been created.
func (c Cache) Exists() bool {
	_, err := os.Stat(c.dir)
	return err == nil
}

// RemoveAll is like [os.RemoveAll], but also deletes read-only directories.
func RemoveAll(dir string) error {
	err := os.RemoveAll(dir)
	if errors.Is(err, fs.ErrPermission) { // the agent created read-only directories, as caches do
		_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				_ = os.Chmod(path, 0o700)
			}
			return nil
		})
		err = os.RemoveAll(dir)
	}
	return err
}

// Remove deletes the cache.
func (c Cache) Remove() error { return os.RemoveAll(c.dir) }

// prune deletes the entries that are neither installed nor needed by one of specs. It leaves secrets to
// [Cache.PruneSecrets].
func (c Cache) prune(specs ...agentconfig.Spec) error {
	unused, err := c.unused(c.installedKeys(), specs)
	return errors.Join(err, c.removeAll(slices.DeleteFunc(unused, isOfSecret)))
}

// unused returns the names in the cache that belong neither to one of keys nor to one of specs.
func (c Cache) unused(keys []string, specs []agentconfig.Spec) (names []string, _ error) {
	keep := map[string]bool{manifestName: true}
	for _, key := range keys {
		keep[key] = true
	}
	for _, spec := range specs {
		for _, a := range assetsOf(spec) {
			keep[a.key()], keep[a.copyName()] = true, true
		}
		for _, name := range addressNames(spec) {
			keep[name] = true
		}
	}
	entries, err := os.ReadDir(c.dir)
	for _, e := range entries {
		if !keep[strings.TrimPrefix(strings.TrimSuffix(e.Name(), partialSuffix), sumPrefix)] {
			names = append(names, e.Name())
		}
	}
	return names, err
}

func (c Cache) removeAll(names []string) (err error) {
	for _, name := range names {
		err = errors.Join(err, os.RemoveAll(c.path(name)))
	}
	return err
}
