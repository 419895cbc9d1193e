package apply

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/docfiles"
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
	explicit bool  // it was named with -f, and not found in a directory
	err      error // why it could not be read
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

// readInputs leaves out the YAML and JSON files that are meant for agents. It does not enter a directory
// once it knows that to be shipped.
func (c Apply) readInputs(ctx context.Context, stdin io.Reader) (inputs []input, _ error) {
	shipped, seen := shippedPaths{}, map[string]bool{}
	read := func(in input) {
		if seen[in.file] || !in.explicit && shipped.covers(in.file) { // a file that is named twice would define its apps twice
			return
		} else if seen[in.file] = true; in.err == nil {
			in.text, in.err = cmdio.ReadUpTo(ctx, in.file, stdin, manifest.MaxFile)
		}
		if in.err == nil && bytes.Contains(in.text, []byte("from")) {
			in.err = shipped.add(in)
		}
		inputs = append(inputs, in)
	}
	for _, path := range c.File.Values {
		if path == "" {
			return nil, cmdio.UsageErrorf("-f is empty; check for an unset shell variable")
		}
		first := len(inputs)
		if info, err := os.Stat(path); path == "-" || err == nil && !info.IsDir() {
			read(input{file: path, explicit: true})
		} else if err != nil {
			return nil, cmdio.ExitWithCauses(cli.Usage, cmdio.NothingChanged, err)
		} else {
			docfiles.Walk(path, shipped.covers, func(file string, err error) { read(input{file: file, err: err}) })
		}
		slices.SortFunc(inputs[first:], func(a, b input) int { return docfiles.Compare(a.file, b.file) })
	}
	inputs = slices.DeleteFunc(inputs, func(in input) bool { return !in.explicit && shipped.covers(in.file) })
	for _, in := range inputs {
		if in.err != nil {
			return nil, cmdio.ExitWithCauses(cli.Usage, cmdio.NothingChanged, in.err)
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
