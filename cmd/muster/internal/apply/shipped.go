package apply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/internal/ship"
	"muster/internal/agentconfig"
)

// This file finds, hashes and checks the local files and directories that configs name with "from".

// shippedPaths holds the real paths of those files and directories.
type shippedPaths map[string]bool

// add records what the configs of one input name. It fails if one names a directory with that input,
// because the other documents there could not be told from the directory's files.
func (s shippedPaths) add(in input) error {
	set := manifest.NewSet()
	set.Add(in.file, in.text) // parseInputs reports the errors
	for _, c := range set.Configs() {
		for _, r := range agentconfig.References(*c.Value) {
			if r.From == nil || *r.From == "" {
				continue
			}
			path := realPath(c.Resolve(*r.From))
			if !in.explicit && (shippedPaths{path: true}).covers(filepath.Dir(in.file)) {
				return fmt.Errorf("%s: config.%s ships the directory that holds this document; move the documents out of it, or name each with -f", c.Place(r.Field), r.Field)
			}
			s[path] = true
		}
	}
	return nil
}

// covers reports whether a path is shipped, or is inside a shipped directory.
func (s shippedPaths) covers(path string) bool {
	if len(s) == 0 {
		return false
	} else if s[realPath(path)] {
		return true
	}
	for dir := realPath(filepath.Dir(path)); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if s[dir] {
			return true
		}
	}
	return false
}

// outsideFiles describes each existing file that the configs name and that is not in or below the
// working directory. Whoever can edit a document could otherwise upload any file of the user unnoticed.
func outsideFiles(set manifest.Set) (outside []error) {
	root, seen := realPath("."), map[string]bool{}
	for _, c := range set.Configs() {
		for _, r := range agentconfig.References(*c.Value) {
			if r.From == nil || r.SHA256 != "" || seen[c.Resolve(*r.From)] {
				continue
			}
			seen[c.Resolve(*r.From)] = true
			path := realPath(c.Resolve(*r.From))
			if relative, err := filepath.Rel(root, path); err == nil && filepath.IsLocal(relative) {
				continue
			}
			if _, err := os.Stat(path); err == nil {
				outside = append(outside, fmt.Errorf("%s: config.%s ships %s, which is outside the working directory", c.Place(r.Field), r.Field, path))
			}
		}
	}
	return outside
}

// realPath returns the absolute path of a file and, if the file exists, resolves its symbolic links.
func realPath(path string) string {
	if dir, err := os.Getwd(); err == nil && !filepath.IsAbs(path) {
		path = dir + string(filepath.Separator) + path // Join would apply a leading ".." before the links in dir
	}
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	return path
}

// resolveFiles hashes the local files that the configs name, and checks the resulting entries.
func resolveFiles(ctx context.Context, set manifest.Set, hooks hookHives) (files map[string]ship.File, errs []error) {
	files = map[string]ship.File{}
	byPath, reported := map[string]ship.File{}, map[string]bool{}
	fail := func(c manifest.Config, field string, err error) {
		if place := c.Place(field); !reported[place] && !hooks.has(ctx, c.Hive) { // many hives may share a config through a YAML anchor
			reported[place], errs = true, append(errs, fmt.Errorf("%s: %w", place, err))
		}
	}
	for _, c := range set.Configs() {
		resolved := true
		*c.Value = agentconfig.Rewrite(*c.Value, func(r *agentconfig.Reference) {
			if r.From == nil || r.SHA256 != "" {
				return
			}
			if *r.From == "" {
				resolved = false
				fail(c, r.Field, fmt.Errorf("config.%s.from is empty", r.Field))
				return
			}
			path := c.Resolve(*r.From)
			file, known := byPath[path]
			if !known {
				var err error
				if file, err = ship.Describe(ctx, path); err != nil {
					resolved = false
					fail(c, r.Field, fmt.Errorf("config.%s: %w", r.Field, err))
					return
				}
			}
			byPath[path], files[file.SHA256], r.SHA256, r.Size, r.Directory = file, file, file.SHA256, file.Size, file.Directory
		})
		spec, err := agentconfig.Parse(*c.Value)
		if invalid, ok := errors.AsType[*agentconfig.Error](err); ok && resolved && strings.HasPrefix(invalid.Field, "files") {
			fail(c, invalid.Field, invalid)
		} else if err := checkProgram(spec.Command, spec.Files, files); err != nil {
			fail(c, "command", err)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(set.Apps)) {
		app := set.Apps[name]
		spec, _ := agentconfig.Parse(app.Body.Config) // reported above, or by app.plan
		if err := checkProgram(app.Body.Release, spec.Files, files); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", app.Place("release"), err))
		}
	}
	return files, errs
}

// checkProgram fails if a program such as ./app/start should be in a shipped directory, but is missing there
// or is not executable. The app function cannot see into a directory.
func checkProgram(command []string, files []agentconfig.File, local map[string]ship.File) error {
	if len(command) == 0 || !strings.HasPrefix(command[0], "./") {
		return nil
	}
	for _, f := range slices.Backward(files) { // the innermost first
		inner, isInside := strings.CutPrefix(command[0][len("./"):], strings.TrimPrefix(f.Path+"/", "./"))
		if dir, isLocal := local[f.SHA256]; "./"+f.Path == command[0] || f.Directory && isInside && !isLocal {
			return nil
		} else if f.Directory && isInside {
			path := filepath.Join(dir.Path, inner)
			if info, err := os.Stat(path); err != nil || info.IsDir() || info.Mode()&0o100 == 0 {
				return fmt.Errorf("%s must be an executable file, but %s is missing or is not executable", command[0], path)
			}
			return nil
		}
	}
	return nil
}
