package serve

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestInvocation(t *testing.T) {
	t.Chdir("../../..")
	here, err := filepath.Abs("muster")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"muster": "muster", "./muster": shellPath(here), "/it's here/muster": `'/it'\''s here/muster'`,
		"/tmp/go-build12/b001/exe/muster": "go run ./cmd/muster", "/cache/ab/" + strings.Repeat("ab", 32) + "-d/muster": "go run ./cmd/muster",
	} {
		if got := invocation(name); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}
