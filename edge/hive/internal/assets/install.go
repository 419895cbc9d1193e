package assets

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"muster/internal/agentconfig"
)

// installation is one call of [Cache.edit].
type installation struct {
	Cache
	manifest
	root    *os.Root // the agent's directory; it does not follow symbolic links that lead out of it
	relock  []func() // undoes unlock
	notices []string
	numbers map[string]int // the highest number that moveAside has tried, by name
}

// Install gives each file of spec, which must have been staged, its stored contents in the agent's
// directory. The agent must not be running. Install removes the unchanged files of the previous
// version, and never deletes what the agent keeps at other paths; see [installation.moveAside].
// spec.Env must hold the values of all variables that templates name.
//
// notice is what the operator should know about, or "". It is valid even if Install fails.
func (c Cache) Install(spec agentconfig.Spec) (notice string, err error) {
	if !spec.HasAssets() {
		if m := c.readManifest(); len(m.Keys)+len(m.Paths)+len(m.Moved) == 0 {
			return "", nil
		}
	}
	err = c.withTrees(spec, func(trees []tree) (err error) {
		notice, err = c.edit(func(in *installation) error { return in.install(spec, trees) })
		return err
	})
	return notice, err
}

// uninstall removes the unchanged copies of the entries with these keys from the directory of an agent
// that is not running. It also removes the rendered files, which the next start makes again.
func (c Cache) uninstall(keys []string) error {
	_, err := c.edit(func(in *installation) error {
		for name, key := range in.Paths {
			if slices.Contains(keys, key) || slices.Contains(in.Rendered, name) {
				in.remove(name)
			}
		}
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) { // the agent has never started
		return nil
	}
	return err
}

// edit opens the agent's directory for change, and saves the manifest afterwards.
func (c Cache) edit(change func(*installation) error) (notice string, err error) {
	in := installation{Cache: c, manifest: c.readManifest(), numbers: map[string]int{}}
	if info, err := os.Stat(c.workDir); err == nil {
		in.unlock(".", info)
	}
	defer func() {
		for _, relock := range in.relock {
			relock()
		}
	}()
	if in.root, err = os.OpenRoot(c.workDir); err != nil {
		return "", err
	}
	defer in.root.Close() //nolint:errcheck // a directory
	err = change(&in)
	c.writeManifest(in.manifest)
	return summarize(in.notices), err
}

func (in *installation) install(spec agentconfig.Spec, trees []tree) error {
	keys := addressNames(spec)
	for _, a := range assetsOf(spec) {
		keys = append(keys, a.key())
		if a.isSecret() && !in.isIntact(a) {
			return fmt.Errorf("install %s: %w", a, errDamaged)
		} else if in.isUnverified(a) {
			in.notef("%s could not be fetched again, so the agent got the copy that an earlier release kept, which it may have changed", a)
		}
	}
	needed := neededPaths(spec, trees)
	for _, name := range slices.Sorted(maps.Keys(in.Paths)) {
		if isDir, isNeeded := needed[name]; !isNeeded || isDir != (in.Paths[name] == directoryKey) {
			in.remove(name)
		}
	}
	in.moveBack(needed)
	for _, t := range trees {
		if err := in.unpack(t); err != nil {
			return err
		}
	}
	in.Rendered = nil
	for _, f := range spec.Files {
		if f.Template != nil {
			text, err := agentconfig.Render(*f.Template, func(name string) (string, bool) { value, ok := spec.Env[name]; return value, ok })
			if err != nil {
				return fmt.Errorf("the template of the file %s %w", f.Path, err)
			}
			f.Text, in.Rendered = &text, append(in.Rendered, f.Path)
		}
		if f.Directory {
			continue
		} else if err := in.place(asset{File: f}); err != nil {
			return fmt.Errorf("install file %s: %w", f.Path, withoutPath(err))
		}
	}
	in.Keys = keys
	return nil
}

// neededPaths returns each path that spec needs, and whether it is a directory.
func neededPaths(spec agentconfig.Spec, trees []tree) map[string]bool {
	needed := map[string]bool{}
	for _, f := range spec.Files {
		for name, isDir := f.Path, f.Directory; name != "."; name, isDir = path.Dir(name), true {
			needed[name] = isDir
		}
	}
	for _, t := range trees {
		for _, e := range t.entries {
			needed[e.Path] = e.IsDir
		}
	}
	return needed
}

func (in *installation) abs(name string) string { return filepath.Join(in.workDir, name) }

// remove deletes a file of the previous version, and the directories that become empty. A file that
// the agent has changed stays, as its own.
func (in *installation) remove(name string) {
	key := in.Paths[name]
	delete(in.Paths, name)
	if in.blockedParent(name) != "" || !in.isInstalled(name, key) || in.root.Remove(name) != nil {
		return
	}
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		if info, err := in.root.Lstat(dir); err != nil || !info.IsDir() || in.root.Remove(dir) != nil {
			return
		}
	}
}

// place installs one file.
func (in *installation) place(a asset) error {
	if parent := in.blockedParent(a.Path); parent != "" {
		if err := in.moveAside(parent, a.Path); err != nil {
			return err
		}
	}
	if !in.isCopy(in.abs(a.Path), a) {
		if err := in.replace(a); err != nil {
			return err
		}
	}
	in.Paths[a.Path] = a.key()
	return nil
}

// replace puts a new copy at the asset's path, whose existing parents must be directories.
func (in *installation) replace(a asset) error {
	prepared := in.path(a.copyName())
	if a.Text == nil && !in.isCopy(prepared, a) && !in.isIntact(a) {
		return errDamaged
	}
	freed, err := in.vacate(a.Path, a.key())
	if err != nil {
		return err
	}
	const temporary = agentconfig.ReservedPrefix + "link"
	_ = in.root.Remove(temporary) // left by a crash
	if !in.isCopy(prepared, a) || os.Rename(prepared, in.abs(temporary)) != nil {
		err = in.writeCopy(in.abs(temporary), a, freed)
	}
	if isFull(err) && in.linkEntry(in.abs(temporary), a) == nil {
		in.notef("the disk is too full for a copy of %s, so writing to it would also change the hive's copy; free some space and restart the agent", a.Path)
	} else if err != nil {
		return err
	}
	if err := cmp.Or(in.root.MkdirAll(path.Dir(a.Path), 0o700), in.root.Rename(temporary, a.Path)); err != nil {
		return err
	}
	in.digests.remember(in.abs(a.Path), in.expected(a.key()))
	return nil
}

// vacate clears a path for what key describes. It deletes a file that was installed there, even if the agent has
// changed it, and returns the space that this frees.
func (in *installation) vacate(name, key string) (freed int64, err error) {
	info, err := in.root.Lstat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return 0, nil
	case err != nil:
		return 0, err
	case info.IsDir() || in.Paths[name] == directoryKey || in.Paths[name] == "" && !in.isInstalled(name, key):
		return 0, in.moveAside(name, name)
	case !isShared(info):
		freed = info.Size()
	}
	return freed, in.root.Remove(name)
}

func (in *installation) notef(format string, args ...any) {
	in.notices = append(in.notices, fmt.Sprintf(format, args...))
}

// summarize joins notices into a text that is short enough for a report.
func summarize(notices []string) string {
	const limit = 3
	if notices = slices.Compact(notices); len(notices) > limit {
		notices = append(notices[:limit], fmt.Sprintf("and %d more", len(notices)-limit))
	}
	return strings.Join(notices, "; ")
}
