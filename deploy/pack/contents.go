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

// Places below a prefix such as /usr/local.
const (
	program   = "bin/muster"
	units     = "lib/systemd/system/"
	sysusers  = "lib/sysusers.d/muster.conf"
	documents = "share/doc/muster/"
	copyright = documents + "copyright"
	manual    = "share/man/man1/muster.1.gz"
	zsh       = "share/zsh/site-functions/_muster"
)

// contents are all files of a package but the program. own is a program that runs on this machine.
func contents(own string) (files, error) {
	all := files{}
	for name, args := range map[string][]string{
		"share/bash-completion/completions/muster":    {own, "completion", "bash"},
		"share/fish/vendor_completions.d/muster.fish": {own, "completion", "fish"},
		zsh:    {own, "completion", "zsh"},
		manual: {own, "man"},
	} {
		text, err := output(nil, args...)
		if err != nil {
			return nil, err
		}
		all[name] = []byte(text)
	}
	all[manual] = zipped(all[manual])
	// Only what git knows: somebody's keys may lie in these folders.
	known, err := output(nil, "git", "ls-files", ":(glob)*.md", "LICENSE", "docs", "deploy", ":!*.go", ":!*/testdata/*", ":!*_test.yml")
	if err != nil {
		return nil, err
	}
	for name := range strings.SplitSeq(strings.TrimSpace(known), "\n") {
		if all[documents+name], err = os.ReadFile(name); err != nil {
			return nil, err
		}
		if strings.HasPrefix(name, "deploy/systemd/muster") { // the unit of NATS belongs to its own package
			all[units+path.Base(name)] = all[documents+name]
		}
	}
	all[sysusers] = all[documents+"deploy/systemd/sysusers.conf"]
	all[copyright], err = licences()
	return all, err
}

var licenceFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice)`)

// licences are those of Muster and of all that is linked into it.
func licences() (text []byte, err error) {
	modules, err := output([]string{"CGO_ENABLED=0", "GOOS=linux"},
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
			return nil, fmt.Errorf("the packages must hold the licence of %s, and there is none in %s", module, dir)
		}
	}
	return text, nil
}
