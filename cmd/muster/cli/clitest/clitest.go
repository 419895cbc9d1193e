// Package clitest runs muster commands inside a test process and captures their output. Start with
// [Of], which builds a [Program] from the commands that a package's tests need, and then
// [Program.Run].
package clitest

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/alecthomas/kong"

	"muster/cmd/muster/cli"
)

// Result is the exit code, standard output and standard error of a finished command.
type Result struct {
	Code     int
	Out, Err string
}

// Program is an in-process muster binary. It runs the command in args and returns the exit code.
// Cancelling ctx stops the command.
type Program func(ctx context.Context, args []string, std cli.Streams) int

// Of returns a Program with the commands of Grammar, a struct that defines commands for the kong
// parser.
func Of[Grammar any](options ...kong.Option) Program {
	return func(ctx context.Context, args []string, std cli.Streams) int {
		var grammar Grammar
		return cli.Run(ctx, &grammar, args, std, options...)
	}
}

// Run runs a command with empty standard input and waits for it to finish.
func (p Program) Run(args ...string) Result { return p.RunIn("", args...) }

// RunIn is like Run, but supplies stdin as standard input.
func (p Program) RunIn(stdin string, args ...string) Result {
	var out, err Output
	code := p(context.Background(), args, cli.Streams{In: strings.NewReader(stdin), Out: &out, Err: &err})
	return Result{code, out.String(), err.String()}
}

// Output is a buffer that a test can read while a command is still writing to it.
type Output struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (o *Output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buf.Write(b)
}

func (o *Output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buf.String()
}

// Write creates file, and any missing parent directories, with the given text and mode 0600. It
// returns file.
func Write(t *testing.T, file, text string) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// Files returns the contents of all files below dir, keyed by relative path. If dir does not exist,
// the result is empty.
func Files(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil //nolint:nilerr // a missing directory counts as empty
		}
		b, err := os.ReadFile(path)
		name, relErr := filepath.Rel(dir, path)
		if err != nil || relErr != nil {
			return err
		}
		files[name] = string(b)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}
