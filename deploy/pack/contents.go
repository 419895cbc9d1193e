package main

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// This file collects the contents of Muster's release packages.

// Paths of the packaged files, relative to an installation prefix such as /usr/local.
const (
	binaryPath        = "bin/muster"
	unitDir           = "lib/systemd/system/"
	sysusersPath      = "lib/sysusers.d/muster.conf"
	docDir            = "share/doc/muster/"
	copyrightPath     = docDir + "copyright"
	manPagePath       = "share/man/man1/muster.1.gz"
	zshCompletionPath = "share/zsh/site-functions/_muster"
)

// commonFiles returns, by path, the contents of the files that are the same for all architectures,
// which is everything except the muster binary. It runs nativeBinary, a muster built for this
// machine, to generate the shell completions and the man page.
func commonFiles(nativeBinary string) (files, error) {
	all := files{}
	for name, args := range map[string][]string{
		"share/bash-completion/completions/muster":    {nativeBinary, "completion", "bash"},
		"share/fish/vendor_completions.d/muster.fish": {nativeBinary, "completion", "fish"},
		zshCompletionPath: {nativeBinary, "completion", "zsh"},
		manPagePath:       {nativeBinary, "man"},
	} {
		text, err := runCommand(nil, args...)
		if err != nil {
			return nil, err
		}
		all[name] = []byte(text)
	}
	all[manPagePath] = gzippedDoc(all[manPagePath])
	// Package only files tracked by git, because these directories may also contain private keys.
	tracked, err := runCommand(nil, "git", "ls-files", ":(glob)*.md", "LICENSE", "docs", "deploy", ":!*.go", ":!*/testdata/*", ":!*_test.yml")
	if err != nil {
		return nil, err
	}
	for name := range strings.SplitSeq(strings.TrimSpace(tracked), "\n") {
		if all[docDir+name], err = os.ReadFile(name); err != nil {
			return nil, err
		}
		if strings.HasPrefix(name, "deploy/systemd/muster") { // skips the NATS unit, which belongs in a NATS package
			all[unitDir+path.Base(name)] = all[docDir+name]
		}
	}
	all[sysusersPath] = all[docDir+"deploy/systemd/sysusers.conf"]
	all[copyrightPath], err = collectLicences()
	return all, err
}

var licenceFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice)`)

// collectLicences concatenates the licence files of Muster, Go and every module linked into the
// binary. It fails if a module has none.
func collectLicences() (text []byte, err error) {
	modules, err := runCommand([]string{"CGO_ENABLED=0", "GOOS=linux"},
		"go", "list", "-deps", "-f", "{{with .Module}}{{.Path}} {{.Dir}}{{else}}Go {{context.GOROOT}}{{end}}", "./cmd/muster")
	if err != nil {
		return nil, err
	}
	text = []byte("Muster is under the Apache License 2.0. These are the licences of all modules in the program.\n")
	for _, line := range slices.Compact(slices.Sorted(strings.Lines(modules))) {
		module, dir, _ := strings.Cut(strings.TrimSpace(line), " ")
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		before := len(text)
		for _, e := range entries {
			if licenceFile.MatchString(e.Name()) && !e.IsDir() {
				licence, err := os.ReadFile(filepath.Join(dir, e.Name()))
				if err != nil {
					return nil, err
				}
				text = fmt.Appendf(text, "\n==== %s: %s\n\n%s", module, e.Name(), licence)
			}
		}
		if len(text) == before {
			return nil, fmt.Errorf("no licence file for module %s in %s; the packages must include one", module, dir)
		}
	}
	return text, nil
}
