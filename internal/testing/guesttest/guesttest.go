// Package guesttest runs a function in JavaScript within a Go test.
package guesttest

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"muster/fn"
	"muster/fn/fntest"
	"muster/internal/fn/core"
	"muster/internal/fn/fetch"
	"muster/internal/fn/script"
	"muster/internal/fn/script/bundle"
)

// Bundle returns the module of a function whose file index.ts has the given text.
func Bundle(t testing.TB, source string) []byte {
	t.Helper()
	dir := t.TempDir()
	main := filepath.Join(dir, "index.ts")
	if err := os.WriteFile(main, []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	text, _, err := bundle.Build(dir, main, nil)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// Define loads a function into this process.
func Define(t testing.TB, source string, log io.Writer) (*core.Function, error) {
	t.Helper()
	s, err := script.Open(string(Bundle(t, source)), log, nil)
	if err != nil {
		return nil, err
	}
	return core.FromGuest(s.Ask)
}

// Start runs a function in memory. Its fetches are real.
func Start[R any](t testing.TB, source string) *fntest.Runner[R] {
	t.Helper()
	def, err := Define(t, source, t.Output())
	if err != nil {
		t.Fatal(err)
	}
	r := Run[R](t, def)
	def.Fetcher = fetch.New(fetch.FromEnv, nil)
	return r
}

// Run runs a definition in memory.
func Run[R any](t testing.TB, def *core.Function) *fntest.Runner[R] {
	f := fn.New[R](def.Name, def.Key)
	core.Replace(f, def)
	return fntest.New(t, f)
}
