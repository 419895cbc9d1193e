package muster

import (
	"bytes"
	"io/fs"
	"os"
	"path"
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

func TestArchitectureNamesEveryPackage(t *testing.T) {
	page, err := os.ReadFile("ARCHITECTURE.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range goFiles(t) {
		if dir := path.Dir(file); dir != "." && !regexp.MustCompile(`[ /]`+path.Base(dir)+`/`).Match(page) {
			t.Fatalf("ARCHITECTURE.md does not list %s", dir)
		}
	}
}

// goFiles returns all Go files of the repository, whatever their build tags or module.
func goFiles(t *testing.T) (names []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS("."), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if base := entry.Name(); entry.IsDir() && (base[0] == '.' || base == "testdata" || base == "node_modules" || isUsersModule(name)) {
			return fs.SkipDir
		}
		if path.Ext(name) == ".go" {
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// isUsersModule reports whether `muster new function` has written dir, as it does for a reader of the README.
func isUsersModule(dir string) bool {
	goMod, _ := os.ReadFile(path.Join(dir, "go.mod"))
	return bytes.HasPrefix(goMod, []byte("module functions/"))
}
