package checkout

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"muster/internal/testing/tier"
)

// testOfAProgram runs a program that it does not link.
const testOfAProgram = `package checkout

import "testing"

func TestProgram(t *testing.T) {
	if out, err := Go("run", "./cmd/program").CombinedOutput(); err != nil {
		t.Fatal(string(out))
	}
}
`

func TestCachedPassEndsWhenTheProgramChanges(t *testing.T) {
	tier.Slow(t)
	const program = "package main\n\nfunc main() {}\n"
	source, err := os.ReadFile("checkout.go")
	if err != nil {
		t.Fatal(err)
	}
	module := t.TempDir()
	err = os.CopyFS(module, fstest.MapFS{
		"go.mod":                    {Data: []byte("module example\n\ngo 1.26\n")},
		"cmd/program/main.go":       {Data: []byte(program)},
		"checkout/checkout.go":      {Data: source},
		"checkout/checkout_test.go": {Data: []byte(testOfAProgram)},
	})
	if err != nil {
		t.Fatal(err)
	}

	expect := func(want string) {
		t.Helper()
		cmd := Go("test", "-vet=off", "./checkout")
		cmd.Dir = module
		cmd.Env = append(cmd.Environ(), "GOFLAGS="+strings.ReplaceAll(os.Getenv("GOFLAGS"), "-count=1", ""))
		out, err := cmd.CombinedOutput()
		if !strings.Contains(string(out), want) {
			t.Fatalf("go test: %v, and no %q in:\n%s", err, want, out)
		}
	}
	expect("ok")
	expect("(cached)")

	broken := program + `func init() { panic("broken") }`
	if err := os.WriteFile(filepath.Join(module, "cmd/program/main.go"), []byte(broken), 0o600); err != nil {
		t.Fatal(err)
	}
	expect("panic: broken")
}
