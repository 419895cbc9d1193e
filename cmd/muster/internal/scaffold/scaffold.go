// Package scaffold implements `muster new function`, which writes a Go module for a custom function.
//
// Muster's module path is not a URL, so the go command cannot download it. The new module therefore
// replaces it, by default with a copy of the sources that are embedded in this binary.
package scaffold

import (
	"cmp"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	_ "muster" // sets source.Files
	"muster/cmd/muster/cli"
	"muster/internal/custom"
	"muster/internal/source"
)

var (
	//go:embed template/main.go.txt
	mainFile string
	//go:embed template/main_test.go.txt
	testFile string
)

// Command holds the subcommands of `muster new`.
type Command struct {
	Function function `cmd:"" help:"Write a Go module with a small function and its test."`
}

type function struct {
	Name   string `arg:"" help:"Name of the function, and of the new directory."`
	Muster string `placeholder:"DIR|URL@VERSION" help:"Use Muster's sources from a checkout, or from a git repository such as git.example.org/muster.git@v0.3.0. The default is a copy in the module."`
}

// Help is printed by muster new function --help.
func (function) Help() string {
	return `The function is a counter, for you to rewrite. Building it needs Go, which downloads Muster's dependencies. See docs/functions.md.`
}

// copyDir is the directory of the module's copy of Muster.
const copyDir = "third_party/muster"

func (c function) Run(std cli.Streams) error {
	if err := custom.CheckName(c.Name); err != nil {
		return cli.Exit(cli.Usage, err)
	}
	replacement, err := c.replacement()
	if err != nil {
		return cli.Exit(cli.Usage, err)
	}
	files, err := moduleFiles(source.Files, c.Name, replacement)
	if err != nil {
		return fmt.Errorf("read the embedded sources: %w", err)
	}
	if err := os.Mkdir(c.Name, 0o755); errors.Is(err, fs.ErrExist) {
		return cli.Exit(cli.Usage, fmt.Errorf("./%s already exists; choose another name or directory", c.Name))
	} else if err != nil {
		return err
	}
	for name, content := range files {
		file := filepath.Join(c.Name, name)
		if err := cmp.Or(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, content, 0o644)); err != nil { //nolint:gosec // sources are not secret
			return errors.Join(err, os.RemoveAll(c.Name))
		}
	}
	tidy := ""
	if c.Muster != "" {
		tidy = "  go mod tidy\n"
	}
	fmt.Fprintf(std.Out, "wrote ./%s. With Muster running, try:\n\n  cd %[1]s\n%s  go test\n  go run . &\n  muster %[1]s add k --by 2\n", c.Name, tidy)
	return nil
}

// repository matches a module path with a version.
var repository = regexp.MustCompile(`^(?:https://)?([\w-]+(?:\.[\w-]+)+/[\w./~-]+)@(\w[\w.+-]*)$`)

// replacement returns the target of the module's replace directive.
func (c function) replacement() (string, error) {
	if c.Muster == "" {
		return "./" + copyDir, nil
	}
	if _, err := os.Stat(filepath.Join(c.Muster, "fn", "function.go")); err == nil {
		dir, err := filepath.Abs(c.Muster)
		return strconv.Quote(dir), err
	}
	if m := repository.FindStringSubmatch(c.Muster); m != nil {
		return m[1] + " " + m[2], nil
	}
	return "", errors.New("--muster must be a checkout of Muster that has the directory fn, or HOST/PATH.git@VERSION")
}

// moduleFiles returns the files of the new module, by path.
func moduleFiles(muster fs.FS, name, replacement string) (map[string][]byte, error) {
	sources, err := librarySources(muster)
	if err != nil {
		return nil, err
	}
	goVersion, requirements := libraryRequirements(string(sources["go.mod"]))
	files := map[string][]byte{
		"main.go":      []byte(strings.Replace(mainFile, `"counter"`, strconv.Quote(name), 1)),
		"main_test.go": []byte(testFile),
		"go.sum":       sources["go.sum"],
		// The module's path has a prefix, because a function may be named like a standard package.
		"go.mod": fmt.Appendf(nil, "module functions/%s\n\n%s\n\nrequire muster v0.0.0\n\nrequire (\n%s)\n\nreplace muster => %s\n",
			name, goVersion, strings.ReplaceAll(requirements, "\n", " // indirect\n"), replacement),
	}
	if replacement == "./"+copyDir {
		sources["go.mod"] = fmt.Appendf(nil, "module muster\n\n%s\n\nrequire (\n%s)\n", goVersion, requirements)
		delete(sources, "go.sum")
		for path, content := range sources {
			files[copyDir+"/"+path] = content
		}
	}
	return files, nil
}
