// Package module builds the module of a hosted function from its sources. Start with [Find].
package module

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/internal/fn/child"
	"muster/internal/fn/core"
	"muster/internal/fn/sandbox"
	"muster/internal/fn/script/bundle"
	"muster/wire"
)

// Kinds of sources.
const (
	Script = "script"
	Go     = "go"
	WASI   = "wasi"
)

// Source is a function's code on this machine. Its paths are absolute.
type Source struct {
	Kind string
	Root string // the directory
	Main string // the file; "" for Go

	inputs []string // of the latest builds
}

var scriptExtensions = []string{".ts", ".js", ".mts", ".mjs", ".cjs"}

// Find returns the source at path, which is a file or a directory.
func Find(path string) (*Source, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w; name the function's folder or file", path, errors.Unwrap(err))
	}
	absolute, err := filepath.Abs(path)
	switch extension := filepath.Ext(path); {
	case err != nil:
		return nil, err
	case info.IsDir():
		return findIn(absolute, path)
	case info.Mode().IsRegular() && extension == ".wasm":
		return &Source{Kind: WASI, Root: filepath.Dir(absolute), Main: absolute}, nil
	case info.Mode().IsRegular() && slices.Contains(scriptExtensions, extension):
		return &Source{Kind: Script, Root: filepath.Dir(absolute), Main: absolute}, nil
	}
	return nil, fmt.Errorf("%s is not a .js, .ts or .wasm file; for Go, name the folder, and for other programs, see muster function run", path)
}

func findIn(dir, asTyped string) (*Source, error) {
	var manifest struct {
		Main string `json:"main"`
	}
	if text, err := os.ReadFile(filepath.Join(dir, "package.json")); err == nil {
		_ = json.Unmarshal(text, &manifest) // the bundler explains a malformed one
	}
	names := []string{manifest.Main}
	for _, base := range []string{"index", "src/index"} {
		for _, extension := range scriptExtensions {
			names = append(names, base+extension)
		}
	}
	for _, name := range names {
		if info, err := os.Stat(filepath.Join(dir, name)); err == nil && info.Mode().IsRegular() {
			return &Source{Kind: Script, Root: dir, Main: filepath.Join(dir, name)}, nil
		}
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	} else if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return filepath.Ext(e.Name()) == ".go" }) {
		return &Source{Kind: Go, Root: dir}, nil
	}
	return nil, fmt.Errorf("the folder %s has no index.js, index.ts or Go package; name the function's .js, .ts or .wasm file", asTyped)
}

// Build writes the module to a file in dir, and returns its path.
func (s *Source) Build(ctx context.Context, dir string) (path string, err error) {
	var text []byte
	switch path = filepath.Join(dir, "module"); s.Kind {
	case Go:
		err = s.buildGo(ctx, path)
	case WASI: // a copy, because a compiler may be rewriting the file
		if text, err = readModule(s.Main); err == nil && !sandbox.IsWASM(text) {
			err = fmt.Errorf("%s is not WebAssembly", filepath.Base(s.Main))
		}
	default:
		var inputs []string
		text, inputs, err = bundle.Build(s.Root, s.Main, nil)
		s.inputs = slices.Compact(slices.Sorted(slices.Values(append(s.inputs, inputs...))))
	}
	if err == nil && s.Kind != Go {
		err = os.WriteFile(path, text, 0o600)
	}
	if info, statErr := os.Stat(path); err == nil && statErr == nil && info.Size() > sandbox.MaxModule {
		err = errTooLarge
	}
	return path, err
}

var errTooLarge = fmt.Errorf("the module is larger than the limit of %d MiB", sandbox.MaxModule>>20)

func readModule(path string) ([]byte, error) {
	if info, err := os.Stat(path); err == nil && info.Size() > sandbox.MaxModule {
		return nil, errTooLarge
	}
	return os.ReadFile(path)
}

func (s *Source) buildGo(ctx context.Context, output string) error {
	run := func(args ...string) (string, error) {
		var out, messages bytes.Buffer
		cmd := exec.CommandContext(ctx, "go", args...)
		cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.Env = s.Root, &out, &messages, append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm", "CGO_ENABLED=0")
		err := cmd.Run()
		if errors.Is(err, exec.ErrNotFound) {
			err = errors.New("building a Go function needs the command go; install Go, or write the function in JavaScript")
		} else if err != nil && messages.Len() > 0 {
			err = errors.New(strings.TrimSpace(messages.String()))
		}
		return out.String(), err
	}
	if files, err := run("list", "-f", "{{.GoFiles}}", "muster/fn"); err == nil && !strings.Contains(files, "wasip1") {
		return errors.New("its copy of Muster's library predates hosting; replace third_party/muster with that of a new module from muster new function, and run go mod tidy")
	}
	_, err := run("build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", output)
	return err
}

// Describe runs a module in the sandbox of this machine, and returns its definition, without handlers. What
// the module prints goes to log.
func Describe(ctx context.Context, path string, log io.Writer) (*core.Function, error) {
	pool := child.New(child.Config{
		Sandboxed: true, Log: func() io.Writer { return log },
		Command: func() (*exec.Cmd, error) { return sandbox.Command(path, "") },
	})
	defer pool.Close()
	defer context.AfterFunc(ctx, pool.Close)()
	def, err := core.FromGuest(pool.Ask)
	if e, isWire := err.(*wire.Error); isWire { //nolint:errorlint // joined mistakes have their own text
		err = errors.New(e.Message)
	}
	return def, err
}

// Stamp returns a text that changes when a source file is saved, added or removed.
func (s *Source) Stamp() string {
	var stamp strings.Builder
	add := func(path string) {
		if info, err := os.Stat(path); err == nil {
			fmt.Fprintln(&stamp, path, info.Size(), info.ModTime().UnixNano())
		}
	}
	add(s.Main)
	for _, path := range s.inputs {
		add(path)
		add(filepath.Dir(path)) // for an import that did not exist yet
	}
	if s.Kind == Go {
		_ = filepath.WalkDir(s.Root, func(path string, e fs.DirEntry, err error) error { // what cannot be read has no stamp
			if err == nil && e.IsDir() && path != s.Root && (e.Name() == "third_party" || strings.HasPrefix(e.Name(), ".")) {
				return fs.SkipDir
			} else if extension := filepath.Ext(path); extension == ".go" || extension == ".mod" {
				add(path)
			}
			return nil
		})
	}
	return stamp.String()
}
