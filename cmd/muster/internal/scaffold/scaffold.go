// Package scaffold implements `muster new function`, which writes the folder of a custom function.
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
	"muster/internal/fn/script"
	"muster/internal/source"
)

var (
	//go:embed template/main.go.txt
	mainFile string
	//go:embed template/main_test.go.txt
	testFile string
	//go:embed template/index.js.txt
	jsFile string
	//go:embed template/index.ts.txt
	tsFile string
	//go:embed template/index.test.txt
	scriptTestFile string
	//go:embed template/tsconfig.json.txt
	tsconfigFile string
)

// Command holds the subcommands of `muster new`.
type Command struct {
	Function function `cmd:"" help:"Write a folder with a small function and its test."`
}

type function struct {
	Name   string `arg:"" help:"Name of the function, and of the new directory."`
	Lang   string `default:"go" enum:"go,js,ts" placeholder:"go|js|ts" help:"The function's language (default ${default})."`
	Muster string `placeholder:"DIR|URL@VERSION" help:"For Go, use Muster's sources from a checkout, or from a git repository such as git.example.org/muster.git@v0.3.0. The default is a copy in the module."`
}

// Help is printed by muster new function --help.
func (function) Help() string {
	return `The function is a counter, for you to rewrite. JavaScript and TypeScript need nothing else installed. Go downloads Muster's dependencies. See docs/hosting.md.`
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
	if c.Lang != "go" {
		files = scriptFiles(c.Name, c.Lang)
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
	test := "go test"
	if c.Lang != "go" {
		test = "muster function test"
	} else if c.Muster != "" {
		test = "go mod tidy\n  go test"
	}
	fmt.Fprintf(std.Out, "wrote ./%s. With Muster running, try:\n\n  cd %[1]s\n  %s\n  muster function deploy\n  muster %[1]s add k --by 2\n", c.Name, test)
	return nil
}

// repository matches a module path with a version.
var repository = regexp.MustCompile(`^(?:https://)?([\w-]+(?:\.[\w-]+)+/[\w./~-]+)@(\w[\w.+-]*)$`)

// replacement returns the target of the module's replace directive.
func (c function) replacement() (string, error) {
	if c.Muster == "" {
		return "./" + copyDir, nil
	} else if c.Lang != "go" {
		return "", errors.New("--muster is only for a function in Go")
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

// scriptFiles returns the files of a function in JavaScript or TypeScript, by path.
func scriptFiles(name, lang string) map[string][]byte {
	main := map[string]string{"js": jsFile, "ts": tsFile}[lang]
	return map[string][]byte{
		"index." + lang: []byte(strings.Replace(main, `"counter"`, strconv.Quote(name), 1)), "index.test." + lang: []byte(scriptTestFile),
		"muster.d.ts": []byte(script.Types), "tsconfig.json": []byte(tsconfigFile),
	}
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
