package muster

import (
	"regexp"
	"testing"
)

// The go command ignores replace and exclude in a dependency's go.mod, so importers would build
// Muster with other versions than were tested. `go install PACKAGE@VERSION` refuses both.
func TestGoModAppliesToImporters(t *testing.T) {
	goMod, err := files.ReadFile("go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if line := regexp.MustCompile(`(?m)^\s*(replace|exclude)\b.*`).Find(goMod); line != nil {
		t.Errorf("go.mod has %q; require a version that works instead", line)
	}
}
