package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
	"testing"

	"muster/internal/testing/checkout"
	"muster/internal/testing/tier"
)

// TestSystems type-checks what docs/install.md says compiles on other systems. That takes seconds,
// whereas cross-compiling takes minutes.
func TestSystems(t *testing.T) {
	tier.Full(t)
	t.Chdir(checkout.Root())
	for system, packages := range map[string]string{
		"linux/arm64":   "muster/cmd/muster",
		"darwin/arm64":  "muster/cmd/muster",
		"freebsd/amd64": "muster/cmd/muster",
		"windows/amd64": "muster/client muster/wire muster/fn muster/fn/fntest",
	} {
		t.Run(system, func(t *testing.T) {
			goos, arch, _ := strings.Cut(system, "/")
			list, err := runCommand([]string{"CGO_ENABLED=0", "GOOS=" + goos, "GOARCH=" + arch}, append([]string{
				"go", "list", "-deps", "-f", `{{.ImportPath}}|{{.Dir}}|{{join .GoFiles "|"}}`,
			}, strings.Fields(packages)...)...)
			if err != nil {
				t.Fatal(err)
			}
			checked, positions := checkedPackages{"unsafe": types.Unsafe}, token.NewFileSet()
			for line := range strings.Lines(list) { // dependencies come first
				fields := strings.Split(strings.TrimSpace(line), "|")
				path, dir := fields[0], fields[1]
				if checked[path] != nil {
					continue
				}
				var sources []*ast.File
				for _, name := range fields[2:] {
					source, err := parser.ParseFile(positions, filepath.Join(dir, name), nil, parser.SkipObjectResolution)
					if err != nil {
						t.Fatal(err)
					}
					sources = append(sources, source)
				}
				config := types.Config{Importer: checked, Sizes: types.SizesFor("gc", arch), IgnoreFuncBodies: !strings.HasPrefix(path, "muster")}
				if checked[path], err = config.Check(path, positions, sources, nil); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

// checkedPackages is a [types.Importer] of the packages in it, by import path.
type checkedPackages map[string]*types.Package

func (c checkedPackages) Import(path string) (*types.Package, error) {
	if p := c[path]; p != nil {
		return p, nil
	}
	return c["vendor/"+path], nil // the standard library's copy
}
