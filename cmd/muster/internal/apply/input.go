package apply

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/ship"
	"muster/internal/agentconfig"
	"muster/wire"
)

// This file reads and checks the input of `muster apply`: its documents, and the files and secrets that
// their configs name.

// input is one file of documents.
type input struct {
	file     string
	text     []byte
	explicit bool // it was named with -f, and not found in a directory
}

// hookHives finds out which hives do not fetch files and secrets. Their hooks may give those fields of a
// config another meaning, so apply must not reject them.
type hookHives struct {
	client *caller.Client
	known  map[string]bool
}

// has returns false for "", and for a hive whose features are unknown.
func (h hookHives) has(ctx context.Context, hive string) bool {
	if _, known := h.known[hive]; !known && hive != "" {
		status, hasReported, err := h.client.HiveStatus(ctx, hive)
		h.known[hive] = err == nil && hasReported && !slices.Contains(status.Features, wire.FeatureRunner)
	}
	return h.known[hive]
}

// readFiles reads all documents, and replaces each "from" in their configs by the digest of that local
// file. It reports the errors of all files together. files is keyed by digest. outside describes those
// that are not in or below the working directory.
func (c Apply) readFiles(ctx context.Context, stdin io.Reader, hooks hookHives) (set manifest.Set, files map[string]ship.File, outside []error, err error) {
	inputs, err := c.readInputs(ctx, stdin)
	if err != nil {
		return set, nil, nil, err
	}
	set, errs := parseInputs(inputs)
	// A directory may also hold YAML and JSON files that are meant for the agents.
	shipped, found := shippedPaths(set), len(inputs)
	if inputs = slices.DeleteFunc(inputs, func(in input) bool { return !in.explicit && shipped[realPath(in.file)] }); len(inputs) < found {
		set, errs = parseInputs(inputs)
	}
	outside = outsideFiles(set)
	if c.NoOutsideFiles && outside != nil {
		for _, file := range outside {
			errs = append(errs, fmt.Errorf("%w; copy it there, or omit --no-outside-files", file))
		}
		return set, nil, nil, cmdio.ExitWithCauses(cli.Refused, cmdio.NothingChanged, errs...)
	}
	files, fileErrs := resolveFiles(ctx, set, hooks)
	if errs = append(errs, fileErrs...); errs != nil {
		return set, nil, nil, cmdio.ExitWithCauses(cli.Refused, cmdio.NothingChanged, errs...)
	}
	if len(set.Hives)+len(set.Apps) == 0 {
		return set, nil, nil, cmdio.UsageErrorf("no documents found in %s; in a directory, only .yaml, .yml and .json files are read", strings.Join(c.File.Values, ", "))
	}
	return set, files, outside, nil
}

func (c Apply) readInputs(ctx context.Context, stdin io.Reader) (inputs []input, err error) {
	for _, path := range c.File.Values {
		files := []string{path}
		if path == "" {
			return nil, cmdio.UsageErrorf("-f is empty; check for an unset shell variable")
		} else if path != "-" {
			if files, err = manifest.Find(path); err != nil {
				return nil, cmdio.ExitWithCauses(cli.Usage, cmdio.NothingChanged, err)
			}
		}
		for _, file := range files {
			// A file that is named twice would define its apps twice.
			if slices.ContainsFunc(inputs, func(in input) bool { return len(c.File.Values) > 1 && in.file == file }) {
				continue
			}
			text, err := cmdio.ReadUpTo(ctx, file, stdin, manifest.MaxFile)
			if err != nil {
				return nil, cmdio.ExitWithCauses(cli.Usage, cmdio.NothingChanged, err)
			}
			inputs = append(inputs, input{file, text, file == path})
		}
	}
	return inputs, nil
}

func parseInputs(inputs []input) (set manifest.Set, errs []error) {
	set = manifest.NewSet()
	for _, in := range inputs {
		errs = append(errs, set.Add(cmdio.DisplayFileName(in.file), in.text)...)
	}
	return set, errs
}

// shippedPaths returns the real paths of the local files that the configs name.
func shippedPaths(set manifest.Set) map[string]bool {
	paths := map[string]bool{}
	for _, c := range set.Configs() {
		for _, r := range agentconfig.References(*c.Value) {
			if r.From != nil {
				paths[realPath(c.Resolve(*r.From))] = true
			}
		}
	}
	return paths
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
			byPath[path], files[file.SHA256], r.SHA256, r.Size = file, file, file.SHA256, file.Size
		})
		_, err := agentconfig.Parse(*c.Value)
		if invalid, ok := errors.AsType[*agentconfig.Error](err); ok && resolved && strings.HasPrefix(invalid.Field, "files") {
			fail(c, invalid.Field, invalid)
		}
	}
	return files, errs
}

// checkReferences fails if a config names a secret or a digest that is not stored. It returns those of
// the local files that must be uploaded.
func checkReferences(ctx context.Context, client *caller.Client, set manifest.Set, files map[string]ship.File, hooks hookHives) (uploads []ship.File, err error) {
	type use struct{ hive, place string }
	secrets, digests := map[string][]use{}, map[string][]use{}
	for _, c := range set.Configs() {
		for _, r := range agentconfig.References(*c.Value) {
			if wire.ValidName(r.Secret.Name) {
				secrets[r.Secret.Name] = append(secrets[r.Secret.Name], use{c.Hive, c.Place(r.Field)})
			} else if agentconfig.ValidDigest(r.SHA256) {
				digests[r.SHA256] = append(digests[r.SHA256], use{c.Hive, c.Place(r.Field)})
			}
		}
	}
	var missing []error
	report := func(uses []use, problem string) {
		if i := slices.IndexFunc(uses, func(u use) bool { return !hooks.has(ctx, u.hive) }); i >= 0 {
			missing = append(missing, fmt.Errorf("%s: %s", uses[i].place, problem))
		}
	}
	for names := range slices.Chunk(slices.Sorted(maps.Keys(secrets)), wire.PageMax) {
		var page wire.Secrets
		if err := client.Request(ctx, wire.Subject(wire.Secret, "list"), wire.SecretQuery{Names: names}, &page); err != nil {
			return nil, cmdio.ExitWithCauses(cmdio.ExitCodeOf(err), cmdio.NothingChanged, err)
		}
		for _, name := range names {
			if !slices.ContainsFunc(page.Secrets, func(s wire.SecretLine) bool { return s.Secret == name }) {
				report(secrets[name], fmt.Sprintf("secret %s does not exist; create it with: muster secret set %[1]s", name))
			}
		}
	}
	for _, digest := range slices.Sorted(maps.Keys(digests)) {
		var stored wire.FileStatus
		if err := client.Request(ctx, wire.Subject(wire.File, "status", digest), nil, &stored); err != nil && !caller.HasCode(err, wire.FileNotFound) {
			return nil, cmdio.ExitWithCauses(cmdio.ExitCodeOf(err), cmdio.NothingChanged, err)
		}
		// Beginning the upload of a stored, unused file keeps it from being collected.
		if file, isLocal := files[digest]; isLocal && (!stored.Complete || !stored.UnusedSince.IsZero()) {
			uploads = append(uploads, file)
		} else if !stored.Complete {
			report(digests[digest], `no file with this SHA-256 is stored; give its local path with "from"`)
		}
	}
	if missing != nil {
		return nil, cmdio.ExitWithCauses(cli.Refused, cmdio.NothingChanged, missing...)
	}
	return uploads, nil
}
